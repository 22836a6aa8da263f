\c grid
UPDATE power SET state = state WHERE meter = 2;
UPDATE meters SET charge = charge;
