//! How much of a processor a session needs between two commits. It waits for its client in the rest of the time.

use crate::shmem::admission::Share;

/// The quantile rises by seven steps after a higher sample, and falls by one after a lower one. So one sample in eight is
/// above it. The lower ones include waits for a processor, which a session that runs alone would not have.
const STEP: u32 = Share::PROCESSOR.0 / 128;
const STEPS_UP: u32 = 7;
/// The mean is that of about so many commits.
const MEAN_OF: u64 = 16;
/// The quantile hides a client that pauses now and then. Waits for a processor alone keep it within this factor of the mean,
/// in percent.
const ABOVE_MEAN_MAX: u64 = 250;
/// Sessions that need less are mostly idle. They neither wait nor make others wait.
const BUSY_FROM: Share = Share(Share::PROCESSOR.0 / 16);
/// A session that others have waited for in vain takes no part for so many commits.
const PAUSE_COMMITS: u8 = 32;

/// The estimate for one session.
#[derive(Clone, Copy, Debug)]
pub struct CpuShare {
    quantile: Share,
    /// Sums in which old samples fade.
    used: u64,
    elapsed: u64,
    pause: u8,
}

impl CpuShare {
    /// Of a new session.
    pub const UNKNOWN: CpuShare = CpuShare {
        quantile: Share(0),
        used: 0,
        elapsed: 0,
        pause: 0,
    };

    /// Adds the processor time that the session has used from one commit to the next, and the time that has elapsed, in µs.
    pub fn add(&mut self, used: u64, elapsed: u64) {
        let (sample, Share(quantile)) = (Share::of(used, elapsed), self.quantile);
        self.quantile = if sample > self.quantile {
            Share(quantile + STEPS_UP * STEP).min(sample)
        } else {
            Share(quantile.saturating_sub(STEP))
        };
        self.used = self.used - self.used / MEAN_OF + used;
        self.elapsed = self.elapsed - self.elapsed / MEAN_OF + elapsed;
        self.pause = self.pause.saturating_sub(1);
    }

    /// Notes that the session did not reach its next commit in time.
    pub fn overstayed(&mut self) {
        self.pause = PAUSE_COMMITS;
    }

    /// The share with which the session takes part in admission control, if it does.
    #[must_use]
    pub fn get(self) -> Option<Share> {
        let most = Share::of(self.used * ABOVE_MEAN_MAX / 100, self.elapsed);
        Some(self.quantile.min(most)).filter(|share| self.pause == 0 && *share >= BUSY_FROM)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The estimate in percent after 200 commits that use 600 µs each, and take these times in turn.
    fn after(share: &mut CpuShare, elapsed: &[u64]) -> Option<u32> {
        (elapsed.iter().cycle().take(200)).for_each(|elapsed| share.add(600, *elapsed));
        (share.get()).map(|share| (100 * share.0).div_ceil(Share::PROCESSOR.0))
    }

    #[test]
    fn the_estimate_follows_the_samples_without_waits_for_a_processor() {
        let mut share = CpuShare::UNKNOWN;
        assert_eq!(share.get(), None);
        assert_eq!(after(&mut share, &[2000, 3000, 2000, 1000]), Some(60));
        assert!(matches!(after(&mut share, &[3000]), Some(19..=21)));
        let mut rarely_quick = [3000; 25];
        rarely_quick[0] = 700;
        assert!(matches!(after(&mut share, &rarely_quick), Some(19..=21)));
        assert_eq!(after(&mut share, &[20_000]), None, "it is mostly idle");
    }

    #[test]
    fn pauses_of_the_client_count_even_if_most_commits_have_none() {
        let mut share = CpuShare::UNKNOWN;
        let estimate = after(&mut share, &[1000, 21_000, 1000, 1000]);
        assert!(matches!(estimate, Some(24..=27)), "{estimate:?}");
    }

    #[test]
    fn a_session_that_has_overstayed_takes_no_part_for_a_while() {
        let mut share = CpuShare::UNKNOWN;
        after(&mut share, &[1000]);
        share.overstayed();
        for _ in 0..PAUSE_COMMITS {
            assert_eq!(share.get(), None);
            share.add(600, 1000);
        }
        assert!(share.get().is_some());
    }
}
