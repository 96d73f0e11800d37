//! DescribeUserScramCredentials and AlterUserScramCredentials.

use std::collections::BTreeMap;

use aquifer_access::scram_keys;
use aquifer_image::{Image, Outcome, ScramChange};
use aquifer_sasl::{ScramCredential, ScramMechanism};
use aquifer_server::handler::{Answer, ApiError, Call, NONE, text};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
};

use crate::users::{alter_credentials, audited_revocation};

pub(crate) fn describe(call: Call) -> Answer {
    call.now(|call, request: DescribeUserScramCredentialsRequest| {
        let image = call.image();
        let asked = request.users.unwrap_or_default();
        let mut names: BTreeMap<String, usize> = BTreeMap::new();
        for user in &asked {
            *names.entry(user.name.to_string()).or_default() += 1;
        }
        if asked.is_empty() {
            names = image.security().scram.keys().map(|(user, _)| (user.clone(), 1)).collect();
        }
        let results = names.into_iter().map(|(user, times)| match described(&image, &user, times) {
            Ok(infos) => DescribeUserScramCredentialsResult::default()
                .with_user(text(user))
                .with_error_message(None)
                .with_credential_infos(infos),
            Err(failure) => DescribeUserScramCredentialsResult::default()
                .with_user(text(user))
                .with_error_code(failure.code)
                .with_error_message(failure.text()),
        });
        DescribeUserScramCredentialsResponse::default()
            .with_error_message(None)
            .with_results(results.collect())
    })
}

fn described(image: &Image, user: &str, times: usize) -> Result<Vec<CredentialInfo>, ApiError> {
    if times > 1 {
        return Err(ApiError::new(
            Code::DuplicateResource,
            format!("Cannot describe SCRAM credentials for the same user twice in a single request: {user}"),
        ));
    }
    let scram = &image.security().scram;
    let infos: Vec<CredentialInfo> = ScramMechanism::ALL
        .into_iter()
        .filter_map(|mechanism| {
            let keys = scram.get(&(user.to_owned(), mechanism as i8))?;
            let iterations = i32::try_from(keys.iterations).unwrap_or(i32::MAX);
            Some(CredentialInfo::default().with_mechanism(mechanism as i8).with_iterations(iterations))
        })
        .collect();
    if infos.is_empty() {
        return Err(ApiError::new(
            Code::ResourceNotFound,
            format!("Attempt to describe a user credential that does not exist: {user}"),
        ));
    }
    Ok(infos)
}

pub(crate) fn alter(call: Call) -> Answer {
    call.later(|call, request: AlterUserScramCredentialsRequest| async move {
        let mut users: BTreeMap<String, Result<Vec<ScramChange>, ApiError>> = BTreeMap::new();
        let deleted = request.deletions.iter().map(deletion_of);
        let upserted = request.upsertions.iter().map(change_to);
        let names = request.deletions.iter().map(|deletion| deletion.name.to_string());
        let names = names.chain(request.upsertions.iter().map(|upsertion| upsertion.name.to_string()));
        for (user, change) in names.zip(deleted.chain(upserted)) {
            let changes = users.entry(user).or_insert_with(|| Ok(Vec::new()));
            let twice = |changes: &Vec<ScramChange>, change: &ScramChange| {
                changes.iter().any(|other| other.mechanism == change.mechanism)
            };
            *changes = match (std::mem::replace(changes, Ok(Vec::new())), change) {
                (Err(failure), _) | (_, Err(failure)) => Err(failure),
                (Ok(changes), Ok(change)) if twice(&changes, &change) => Err(ApiError::new(
                    Code::DuplicateResource,
                    "A user credential cannot be altered twice in the same request",
                )),
                (Ok(mut changes), Ok(change)) => {
                    changes.push(change);
                    Ok(changes)
                }
            };
        }
        let changes: Vec<ScramChange> = users.values().flatten().flatten().cloned().collect();
        let done = match changes.is_empty() {
            true => Ok(Outcome::Done),
            false => {
                let revoked = |id: &str, owner: &str| call.audit(NONE, || audited_revocation(id, owner));
                alter_credentials(&call.services().metadata, changes, &revoked).await
            }
        };
        let unknown = match done {
            Ok(Outcome::ScramAltered { unknown }) => Ok(unknown),
            Ok(_) => Ok(Vec::new()),
            Err(error) => Err(ApiError::from(error)),
        };
        let results = users.into_iter().map(|(user, checked)| {
            let details = checked.as_deref().map(shown).unwrap_or_default();
            let done = checked.and_then(|_| match &unknown {
                Ok(unknown) if unknown.contains(&user) => Err(ApiError::new(
                    Code::ResourceNotFound,
                    "Attempt to delete a user credential that does not exist",
                )),
                Ok(_) => Ok(()),
                Err(failure) => Err(failure.clone()),
            });
            let code = done.as_ref().map_or_else(|failure| failure.code, |()| NONE);
            call.audit(code, || (format!("user:{user}"), details));
            let result = AlterUserScramCredentialsResult::default().with_user(text(user));
            match done {
                Ok(()) => result.with_error_message(None),
                Err(failure) => result.with_error_code(failure.code).with_error_message(failure.text()),
            }
        });
        AlterUserScramCredentialsResponse::default().with_results(results.collect())
    })
}

/// Names the credentials of a user that change, without revealing their content.
fn shown(changes: &[ScramChange]) -> String {
    let shown = changes.iter().map(|change| {
        let mechanism = ScramMechanism::numbered(change.mechanism).map_or("?", ScramMechanism::name);
        format!("{mechanism} {}", if change.keys.is_some() { "set" } else { "removed" })
    });
    shown.collect::<Vec<_>>().join(", ")
}

fn deletion_of(deletion: &ScramCredentialDeletion) -> Result<ScramChange, ApiError> {
    let user = deletion.name.to_string();
    let mechanism = mechanism(&user, deletion.mechanism)?;
    Ok(ScramChange { user, mechanism: mechanism as i8, keys: None })
}

/// The client sends the salted password. The broker never receives the password itself.
fn change_to(upsertion: &ScramCredentialUpsertion) -> Result<ScramChange, ApiError> {
    let user = upsertion.name.to_string();
    let mechanism = mechanism(&user, upsertion.mechanism)?;
    let unacceptable = |why: &str| ApiError::new(Code::UnacceptableCredential, why);
    let iterations = u32::try_from(upsertion.iterations).unwrap_or(0);
    if iterations < ScramMechanism::MIN_ITERATIONS {
        return Err(unacceptable("Too few iterations"));
    }
    if iterations > ScramMechanism::MAX_ITERATIONS {
        return Err(unacceptable("Too many iterations"));
    }
    let salt = upsertion.salt.to_vec();
    let kept = ScramCredential::from_salted_password(mechanism, salt, iterations, &upsertion.salted_password);
    Ok(ScramChange { user, mechanism: mechanism as i8, keys: Some(scram_keys(kept)) })
}

fn mechanism(user: &str, number: i8) -> Result<ScramMechanism, ApiError> {
    if user.is_empty() {
        return Err(ApiError::new(Code::UnacceptableCredential, "Username must not be empty"));
    }
    let unknown = || ApiError::new(Code::UnsupportedSaslMechanism, "Unknown SCRAM mechanism");
    ScramMechanism::numbered(number).ok_or_else(unknown)
}

pub(crate) fn refuse(call: Call, failure: ApiError) -> Answer {
    call.now(|_, request: DescribeUserScramCredentialsRequest| {
        let refused = DescribeUserScramCredentialsResult::default()
            .with_error_code(failure.code)
            .with_error_message(failure.clone().text());
        let results = request.users.into_iter().flatten().map(|user| refused.clone().with_user(user.name));
        DescribeUserScramCredentialsResponse::default()
            .with_results(results.collect())
            .with_error_code(failure.code)
            .with_error_message(failure.text())
    })
}

pub(crate) fn refuse_change(call: Call, failure: ApiError) -> Answer {
    call.now(|_, request: AlterUserScramCredentialsRequest| {
        let names = request.deletions.into_iter().map(|deletion| deletion.name);
        let names = names.chain(request.upsertions.into_iter().map(|upsertion| upsertion.name));
        let refused = names.map(|name| {
            AlterUserScramCredentialsResult::default()
                .with_user(name)
                .with_error_code(failure.code)
                .with_error_message(failure.clone().text())
        });
        AlterUserScramCredentialsResponse::default().with_results(refused.collect())
    })
}
