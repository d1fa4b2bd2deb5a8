//! Files of Postgres-R in the data directory. See `README.md`.

pub mod auto_conf;
pub mod comparisons;
pub mod configuration;
pub mod crashes;
pub mod database_list;
pub mod diverged;
pub mod failed;
pub mod group_file;
pub mod holds;
pub mod join_signal;
pub mod left_group;
pub mod missing;
pub mod offer;
pub mod postponed;
pub mod replayed;
pub mod restored;
pub mod resync_files;
pub mod room;
pub mod small_bounds;
pub mod stocks;
pub mod timeline;
pub mod typed;
