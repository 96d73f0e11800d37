//! CreateDelegationToken, RenewDelegationToken, ExpireDelegationToken and DescribeDelegationToken (KIP-48).

use std::sync::Arc;

use aquifer_access::{Operation, Resource};
use aquifer_image::{AlterTokens, DelegationToken, Image, TokenChange};
use aquifer_runtime::in_place;
use aquifer_sasl::TokenSecret;
use aquifer_server::handler::{Answer, ApiError, Call, NONE, has_ended, text};
use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use kafka_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};

use crate::users::has_credential;

/// The only supported principal type.
const USER: &str = "User";
/// From this version on, responses to CreateDelegationToken and DescribeDelegationToken name the token's requester.
const REQUESTER_FROM: i16 = 3;
/// The timestamp in the response to a failed request.
const NEVER: i64 = -1;

pub(crate) fn create(call: Call) -> Answer {
    call.later(|call, request: CreateDelegationTokenRequest| async move {
        let requester = call.principal().name().to_owned();
        let named = request.owner_principal_name.as_deref().filter(|name| !name.is_empty());
        let owner = named.map_or_else(|| requester.clone(), str::to_owned);
        let mut response = CreateDelegationTokenResponse::default()
            .with_principal_type(text(USER))
            .with_principal_name(text(owner.as_str()));
        if call.version() >= REQUESTER_FROM {
            response.token_requester_principal_type = text(USER);
            response.token_requester_principal_name = text(requester.as_str());
        }
        let issued = issue(&call, &request, owner, requester).await;
        let (code, id) = match &issued {
            Ok((id, ..)) => (NONE, id.as_str()),
            Err(failure) => (failure.code, ""),
        };
        call.audit(code, || (format!("token:{id}"), format!("of User:{}", &*response.principal_name)));
        match issued {
            Ok((id, token, hmac)) => response
                .with_issue_timestamp_ms(token.issued_ms)
                .with_expiry_timestamp_ms(token.until_ms)
                .with_max_timestamp_ms(token.latest_ms)
                .with_token_id(text(id))
                .with_hmac(hmac),
            Err(failure) => response
                .with_error_code(failure.code)
                .with_issue_timestamp_ms(NEVER)
                .with_expiry_timestamp_ms(NEVER)
                .with_max_timestamp_ms(NEVER),
        }
    })
}

async fn issue(
    call: &Call,
    request: &CreateDelegationTokenRequest,
    owner: String,
    requester: String,
) -> Result<(String, DelegationToken, Bytes), ApiError> {
    allow_requests(call)?;
    // A delegation token does not carry claimed groups, so it would evade their Deny ACLs.
    if call.principal().has_claimed_groups() {
        let message = "A login with groups from an OAuth claim cannot create delegation tokens.";
        return Err(ApiError::new(Code::DelegationTokenRequestNotAllowed, message));
    }
    if owner != requester {
        call.allow(Operation::CreateTokens, Resource::User(&format!("{USER}:{owner}")))?;
    }
    let types = request.renewers.iter().map(|renewer| &renewer.principal_type);
    let of_owner = request.owner_principal_type.as_ref().filter(|_| owner != requester);
    if types.chain(of_owner).any(|kind| **kind != *USER) {
        return Err(ApiError::new(
            Code::InvalidPrincipalType,
            "Delegation tokens support only principals of type User.",
        ));
    }
    let (tokens, services) = (call.tokens(), call.services());
    let secret = secret(call)?;
    let issued_ms = services.clock.wall_ms();
    let latest_ms = issued_ms.saturating_add(limited(request.max_lifetime_ms, tokens.max_lifetime_ms));
    let users_with_credentials = |image: &Image, token: &DelegationToken| {
        [&token.owner, &token.requester].map(|user| has_credential(image.security(), user))
    };
    let token = DelegationToken {
        owner,
        requester,
        renewers: request.renewers.iter().map(|renewer| renewer.principal_name.to_string()).collect(),
        issued_ms,
        latest_ms,
        until_ms: latest_ms.min(issued_ms.saturating_add(tokens.lifetime_ms)),
    };
    let id = services.random.uuid().simple().to_string();
    let hmac = secret.hmac(&id).into();
    let changes = vec![TokenChange::Issue { id: id.clone(), token: token.clone() }];
    let before = users_with_credentials(&call.image(), &token);
    services.metadata.propose(AlterTokens { changes }).await?;
    let after = users_with_credentials(&call.image(), &token);
    // If a user was deleted just before the token was committed, that deletion has not revoked the token.
    if before.into_iter().zip(after).any(|(before, after)| before && !after) {
        services.metadata.propose(AlterTokens { changes: vec![TokenChange::Remove { id }] }).await?;
        return Err(ApiError::new(
            Code::DelegationTokenRequestNotAllowed,
            "The owner or requester of the delegation token has been deleted.",
        ));
    }
    Ok((id, token, hmac))
}

pub(crate) fn renew(call: Call) -> Answer {
    call.later(|call, request: RenewDelegationTokenRequest| async move {
        let lifetime_ms = limited(request.renew_period_ms, call.tokens().lifetime_ms);
        let (code, until_ms) = change_end(&call, &request.hmac, lifetime_ms).await;
        RenewDelegationTokenResponse::default().with_error_code(code).with_expiry_timestamp_ms(until_ms)
    })
}

pub(crate) fn expire(call: Call) -> Answer {
    call.later(|call, request: ExpireDelegationTokenRequest| async move {
        let (code, until_ms) = change_end(&call, &request.hmac, request.expiry_time_period_ms).await;
        ExpireDelegationTokenResponse::default().with_error_code(code).with_expiry_timestamp_ms(until_ms)
    })
}

/// Changes the expiry time of the token with this HMAC. Returns the error code and the new expiry time.
async fn change_end(call: &Call, hmac: &Bytes, lifetime_ms: i64) -> (i16, i64) {
    let found = allow_requests(call).and_then(|()| find(secret(call)?, &call.image(), hmac));
    let resource = found.as_ref().map_or_else(|_| "token".to_owned(), |(id, _)| format!("token:{id}"));
    let ended = match found {
        Ok((id, token)) => end_in(call, id, &token, lifetime_ms).await,
        Err(failure) => Err(failure),
    };
    let (code, until_ms) = ended.map_or_else(|failure| (failure.code, NEVER), |until_ms| (NONE, until_ms));
    call.audit(code, || (resource, format!("until {until_ms}")));
    (code, until_ms)
}

/// Makes a token expire after a period, or immediately if the period is negative. Returns the expiry time.
async fn end_in(call: &Call, id: String, token: &DelegationToken, lifetime_ms: i64) -> Result<i64, ApiError> {
    let now_ms = call.services().clock.wall_ms();
    let caller = call.principal().name();
    // Users of Kerberos or an identity provider are deleted elsewhere, so administrators must be able to revoke their tokens.
    let may_revoke =
        || call.services().authorizer.keeps_acls() && call.may(Operation::Alter, Resource::Cluster);
    let is_own = token.owner == caller || token.renewers.iter().any(|renewer| renewer == caller);
    if !(is_own || lifetime_ms < 0 && may_revoke()) {
        let message = "Only the owner and the renewers of a delegation token can renew or expire it.";
        return Err(ApiError::new(Code::DelegationTokenOwnerMismatch, message));
    }
    let (change, until_ms) = match lifetime_ms {
        ..0 => (TokenChange::Remove { id }, now_ms),
        _ if has_ended(token, now_ms) => {
            return Err(ApiError::new(Code::DelegationTokenExpired, "The delegation token has expired."));
        }
        _ => {
            let until_ms = now_ms.saturating_add(lifetime_ms).min(token.latest_ms);
            (TokenChange::EndAt { id, until_ms }, until_ms)
        }
    };
    call.services().metadata.propose(AlterTokens { changes: vec![change] }).await?;
    Ok(until_ms)
}

/// Finds a token by its HMAC. This compares all tokens, which takes milliseconds if there are thousands.
fn find(
    secret: &TokenSecret,
    image: &Image,
    hmac: &[u8],
) -> Result<(String, Arc<DelegationToken>), ApiError> {
    let mut tokens = image.security().tokens.iter();
    let found = in_place(|| tokens.find(|(id, _)| secret.is_of(id, hmac)));
    let found = found.map(|(id, token)| (id.clone(), token.clone()));
    found.ok_or_else(|| ApiError::new(Code::DelegationTokenNotFound, "The delegation token does not exist."))
}

pub(crate) fn describe(call: Call) -> Answer {
    call.now(|call, request: DescribeDelegationTokenRequest| match described(call, &request) {
        Ok(tokens) => DescribeDelegationTokenResponse::default().with_tokens(tokens),
        Err(failure) => DescribeDelegationTokenResponse::default().with_error_code(failure.code),
    })
}

fn described(
    call: &Call,
    request: &DescribeDelegationTokenRequest,
) -> Result<Vec<DescribedDelegationToken>, ApiError> {
    allow_requests(call)?;
    let (secret, image) = (secret(call)?, call.image());
    let concerns = |token: &DelegationToken, user: &str| {
        [&token.owner, &token.requester].into_iter().chain(&token.renewers).any(|name| name == user)
    };
    let is_asked_for = |token: &DelegationToken| {
        request.owners.as_ref().is_none_or(|owners| {
            owners
                .iter()
                .any(|owner| *owner.principal_type == *USER && concerns(token, &owner.principal_name))
        })
    };
    let may_see = |id: &str, token: &DelegationToken| {
        concerns(token, call.principal().name())
            || call.may(Operation::Describe, Resource::DelegationToken(id))
            || call.may(Operation::DescribeTokens, Resource::User(&format!("{USER}:{}", token.owner)))
    };
    let seen = image.security().tokens.iter().filter(|(id, token)| is_asked_for(token) && may_see(id, token));
    Ok(in_place(|| seen.map(|(id, token)| shown(secret, id, token, call.version())).collect()))
}

fn shown(secret: &TokenSecret, id: &str, token: &DelegationToken, version: i16) -> DescribedDelegationToken {
    let renewers = token.renewers.iter().map(|name| {
        DescribedDelegationTokenRenewer::default()
            .with_principal_type(text(USER))
            .with_principal_name(text(name.as_str()))
    });
    let mut shown = DescribedDelegationToken::default()
        .with_principal_type(text(USER))
        .with_principal_name(text(token.owner.as_str()))
        .with_issue_timestamp(token.issued_ms)
        .with_expiry_timestamp(token.until_ms)
        .with_max_timestamp(token.latest_ms)
        .with_token_id(text(id))
        .with_hmac(secret.hmac(id).into())
        .with_renewers(renewers.collect());
    if version >= REQUESTER_FROM {
        shown.token_requester_principal_type = text(USER);
        shown.token_requester_principal_name = text(token.requester.as_str());
    }
    shown
}

/// Limits a requested lifetime. Zero or less requests the maximum.
fn limited(asked_ms: i64, most_ms: i64) -> i64 {
    if asked_ms > 0 { asked_ms.min(most_ms) } else { most_ms }
}

/// Fails unless the caller has authenticated by other means than a delegation token.
fn allow_requests(call: &Call) -> Result<(), ApiError> {
    let message = "Delegation token requests are not allowed on unauthenticated connections or on connections authenticated with a delegation token.";
    match call.may_have_tokens() {
        true => Ok(()),
        false => Err(ApiError::new(Code::DelegationTokenRequestNotAllowed, message)),
    }
}

fn secret(call: &Call) -> Result<&TokenSecret, ApiError> {
    let message = "Delegation tokens are not enabled: delegation.token.secret.key is not set.";
    call.tokens().secret().ok_or_else(|| ApiError::new(Code::DelegationTokenAuthDisabled, message))
}
