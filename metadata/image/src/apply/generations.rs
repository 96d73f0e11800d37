//! The two steps of a new store generation. Both commands may be repeated or arrive late.

use super::check_epoch;
use crate::command::Outcome;
use crate::generations::{ConfirmGeneration, Generation, Generations, ReserveGeneration};
use crate::image::Image;
use crate::rejection::Rejection;

pub(super) fn reserve(image: &mut Image, command: &ReserveGeneration) -> Result<Outcome, Rejection> {
    let ReserveGeneration { node, broker_epoch, number } = *command;
    check_epoch(image, node, broker_epoch)?;
    if number > image.generations.reserved_number() {
        let token = image.broker(node).expect("its epoch was checked").incarnation;
        image.generations.pending = Some(Generation { number, token });
    }
    Ok(Outcome::Done)
}

pub(super) fn confirm(image: &mut Image, command: &ConfirmGeneration) -> Result<Outcome, Rejection> {
    check_epoch(image, command.node, command.broker_epoch)?;
    if image.generations.pending == Some(command.generation) {
        image.generations = Generations { confirmed: Some(command.generation), pending: None };
    }
    Ok(Outcome::Done)
}
