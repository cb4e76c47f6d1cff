//! The simulator as users see it: findings, reports and repeated runs. Also tests of devts in virtual time.

mod bugs;
mod child;
mod days;
mod diverged;
mod ends;
mod faults;
mod formation;
mod joining;
mod mistakes;
mod observers;
mod slow;
mod smoke;
mod transfer;
mod why;
