//! Gives a copy a timeline of its own when its recovery ends. `postgres_r_timeline.h` declares
//! these functions.

use crate::pg::guard::{PgError, boundary};
use crate::pg::{elog, shmem, sys};
use pgr_core::datadir::timeline::{self, Start, Timeline};
use pgr_core::runtime::secret;
use std::ffi::{CStr, c_char};
use std::io;
use std::path::Path;

const _: () = assert!(timeline::GAP == sys::PGR_TIMELINE_GAP);

fn failed(error: io::Error) -> PgError {
    PgError::new("58030", format!("could not begin a new timeline: {error}"))
}

#[unsafe(no_mangle)]
extern "C" fn pgr_needs_timeline(checkpoint: u32, recovery_point: u32) -> bool {
    let start = Start {
        checkpoint: Timeline(checkpoint),
        recovery_point: (recovery_point != 0).then_some(Timeline(recovery_point)),
    };
    boundary(|| timeline::prepare(Path::new(shmem::DATA_DIR), start).map_err(failed))
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pgr_choose_timeline(parent: u32, segment: *const c_char) -> u32 {
    boundary(|| {
        // SAFETY: the caller passes a C string.
        let segment = unsafe { CStr::from_ptr(segment) }.to_string_lossy();
        let [a, b, c, d, e, f, g, h, ..] = secret::random().map_err(failed)?;
        let random = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
        let data_dir = Path::new(shmem::DATA_DIR);
        let chosen = timeline::choose(data_dir, Timeline(parent), &segment, random);
        Ok(chosen.map_err(failed)?.0)
    })
}

#[unsafe(no_mangle)]
extern "C" fn pgr_timeline_begun(timeline: u32) {
    boundary(|| {
        timeline::settle(Path::new(shmem::DATA_DIR)).map_err(failed)?;
        let news = format!(
            "this server writes its WAL on timeline {timeline} from now on; its backups and standbys need a new base backup"
        );
        elog::log(sys::LOG, &news);
        Ok(())
    });
}
