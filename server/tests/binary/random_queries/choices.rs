//! The decisions that a random query is made of. A query is a function of its decisions, so it is made smaller by
//! making them fewer and smaller: 0 is always the simplest way on.

#[derive(Clone, Debug)]
pub struct RandomChoices {
    made: Vec<u32>,
    next: usize,
    /// State of the generator; `None` once a query is made again: decisions that are missing are 0.
    random: Option<u64>,
}

impl RandomChoices {
    pub fn random(seed: u64) -> Self {
        Self { made: Vec::new(), next: 0, random: Some(seed) }
    }

    pub fn again(made: Vec<u32>) -> Self {
        Self { made, next: 0, random: None }
    }

    /// The decisions that were asked for.
    pub fn into_made(mut self) -> Vec<u32> {
        self.made.truncate(self.next);
        self.made
    }

    /// A number below `count`.
    pub fn pick(&mut self, count: usize) -> usize {
        let made = match (self.made.get(self.next), &mut self.random) {
            (Some(made), _) => *made,
            (None, Some(state)) => {
                let made = next_random(state);
                self.made.push(made % count.max(1) as u32);
                made
            }
            (None, None) => 0,
        };
        self.next += 1;
        made as usize % count.max(1)
    }

    /// True in `percent` of all cases; false is simpler.
    pub fn chance(&mut self, percent: usize) -> bool {
        self.pick(100) >= 100 - percent
    }

    pub fn one_of<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.pick(items.len())]
    }
}

/// splitmix64.
fn next_random(state: &mut u64) -> u32 {
    *state = state.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let mut mixed = *state;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    (mixed >> 33) as u32
}

/// Ways to simplify a query, the coarsest first: without some decisions, or with smaller ones.
pub fn simpler(made: &[u32]) -> Vec<Vec<u32>> {
    let mut ways = Vec::new();
    let mut size = made.len().div_ceil(2);
    while size > 0 {
        for start in (0..made.len()).step_by(size) {
            let end = (start + size).min(made.len());
            ways.push([&made[..start], &made[end..]].concat());
        }
        size /= 2;
    }
    for (place, choice) in made.iter().enumerate().filter(|(_, choice)| **choice > 0) {
        for smaller in [0, choice / 2, choice - 1] {
            let mut way = made.to_vec();
            way[place] = smaller;
            ways.push(way);
        }
    }
    ways
}
