//! Reusable components that the pages are built from.

pub mod button;
pub mod cell;
pub mod chart;
mod chart_table;
pub mod command;
pub mod control;
pub mod dialog;
pub mod diff;
pub mod empty;
pub mod form;
pub mod heat;
pub mod icon;
pub mod interaction;
pub mod keyboard;
pub mod layout;
pub mod link_table;
pub mod mark;
pub mod status_line;
pub mod toast;
