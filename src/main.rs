//! The program: runs the command line, prints its error if there is one, and sets the exit code.
//!
//! 0: success; 1: a failure at run time; 2: something to correct first, as flags, addresses, a port in use or
//! damaged data; 3: the disk failed, or had no room to start or stop.

mod cli;

use std::process::ExitCode;

use mimalloc::MiMalloc;

/// Requests allocate small blocks of ever changing sizes, which the system's allocator is slow at.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    match cli::run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            failure.report();
            failure.exit_code()
        }
    }
}
