//! Entry point of the `leasehold` program.

fn main() -> std::process::ExitCode {
    leasehold::run_program()
}
