//! Entry point of the `leasehold` program.

fn main() -> std::process::ExitCode {
    leasehold_cli::main(env!("LEASEHOLD_COMMIT"))
}
