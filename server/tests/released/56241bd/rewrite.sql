UPDATE plant.flow SET note = note WHERE pump = 2;
UPDATE plant.pumps SET price = price;
