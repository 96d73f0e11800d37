//! Kerberos, OAuth and delegation tokens on the command line and in the console, and named profiles.

mod command_line;
mod console;
mod profiles;
mod site;
