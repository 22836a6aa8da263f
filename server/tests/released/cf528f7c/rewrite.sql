\c fleet
UPDATE trips SET km = km WHERE van = 'v7';
UPDATE notes SET note = note;
