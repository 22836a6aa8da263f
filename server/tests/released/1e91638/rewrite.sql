UPDATE readings SET note = note WHERE sensor % 2 = 0;
