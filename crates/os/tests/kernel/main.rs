//! Tests of optional kernel features. Where the host lacks one, its tests are reported as ignored.

// A portable build has no asynchronous writes.
#[cfg(not(feature = "portable"))]
mod async_write;
mod seccomp;

use libtest_mimic::{Arguments, Completion, Trial};

fn main() -> std::process::ExitCode {
    let trials = vec![
        #[cfg(not(feature = "portable"))]
        trial("async_write::what_has_ended_is_there", async_write::probe, async_write::what_has_ended_is_there),
        #[cfg(not(feature = "portable"))]
        trial("async_write::an_error_comes_with_the_bytes", async_write::probe, async_write::an_error_comes_with_the_bytes),
        trial("seccomp::rejected_calls_are_not_disk_failures", seccomp::probe, seccomp::rejected_calls_are_not_disk_failures),
    ];
    libtest_mimic::run(&Arguments::from_args(), trials).exit_code()
}

fn trial(name: &'static str, probe: fn() -> std::io::Result<()>, test: fn()) -> Trial {
    Trial::ignorable_test(name, move || {
        if let Err(error) = probe() {
            println!("\nskip {name}: this process may not use the kernel feature: {error}");
            return Ok(Completion::ignored_with(format!("not available on this host: {error}")));
        }
        test();
        Ok(Completion::Completed)
    })
}
