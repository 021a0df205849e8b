//! One file for each verb.

pub mod apply;
pub mod bench;
pub mod bucket;
pub mod config;
pub mod console;
pub mod copy;
pub mod demo;
pub mod down;
pub mod format;
pub mod heal;
pub mod history;
pub mod lag;
pub mod later;
pub mod mdtest;
pub mod mount;
pub mod node;
pub mod paths;
pub mod plan;
pub mod replication;
pub mod staged;
pub mod status;
pub mod umount;
pub mod up;
pub mod warmup;
pub mod worker;
