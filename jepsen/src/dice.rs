//! Random choices from a seed. The same seed leads to the same choices, but not to the
//! same run, because the processes are real.
//!
//! Worked example: `Dice::new(7).below(6)` is a number from 0 to 5, the same on every machine.

use std::time::Duration;

use holdfast_core::support::rng::Rng;

#[derive(Clone, Debug)]
pub struct Dice(Rng);

impl Dice {
    pub fn new(seed: u64) -> Dice {
        Dice(Rng::new(seed))
    }

    /// An independent source for part number `part`.
    pub fn fork(&self, part: u64) -> Dice {
        Dice(self.0.fork(part))
    }

    pub fn any(&mut self) -> u64 {
        self.0.next()
    }

    /// A number below `bound`, which must not be 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    pub fn once_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    pub fn within(&mut self, span: Duration) -> Duration {
        Duration::from_micros(self.below(span.as_micros().max(1) as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn choices_repeat_with_the_seed_and_differ_between_forks() {
        let run = |part| {
            let mut dice = Dice::new(7).fork(part);
            (0..8).map(|_| dice.below(1000)).collect::<Vec<_>>()
        };
        assert_eq!(run(1), run(1));
        assert_ne!(run(1), run(2));
        assert!(run(1).iter().all(|number| *number < 1000));
    }
}
