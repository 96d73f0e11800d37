//! Groups on brokers that lack some of the group protocols.

use aquifer_kafka_client::GroupKind;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    ApiKey, ConsumerGroupDescribeResponse, DescribeGroupsResponse, FindCoordinatorResponse, GroupId,
    ListGroupsResponse, StreamsGroupDescribeResponse, consumer_group_describe_response,
    describe_groups_response, list_groups_response, streams_group_describe_response,
};

use crate::broker::{Answer, answered, with_broker_serving};

/// A broker without classic groups that has disabled consumer groups, and whose StreamsGroupDescribe returns `streams_code`.
fn answer(key: i16, version: i16, port: u16, streams_code: i16) -> Answer {
    match ApiKey::try_from(key) {
        Ok(ApiKey::FindCoordinator) => {
            let response = FindCoordinatorResponse::default().with_host("127.0.0.1".into());
            answered(&response.with_port(port.into()), version)
        }
        Ok(ApiKey::DescribeGroups) => {
            let dead = describe_groups_response::DescribedGroup::default().with_group_state("Dead".into());
            answered(&DescribeGroupsResponse::default().with_groups(vec![dead]), version)
        }
        Ok(ApiKey::ConsumerGroupDescribe) => {
            let disabled = consumer_group_describe_response::DescribedGroup::default()
                .with_error_code(ResponseError::UnsupportedVersion.code());
            answered(&ConsumerGroupDescribeResponse::default().with_groups(vec![disabled]), version)
        }
        Ok(ApiKey::ListGroups) => {
            let listed = list_groups_response::ListedGroup::default()
                .with_group_id(GroupId("disabled".into()))
                .with_group_type("consumer".into());
            answered(&ListGroupsResponse::default().with_groups(vec![listed]), version)
        }
        _ => {
            let group =
                streams_group_describe_response::DescribedGroup::default().with_error_code(streams_code);
            answered(&StreamsGroupDescribeResponse::default().with_groups(vec![group]), version)
        }
    }
}

/// The kind of a group, on a broker that serves these APIs.
async fn kind(served: &[i16], streams_code: i16) -> Result<GroupKind, Option<ResponseError>> {
    let answer = |key, version, port| answer(key, version, port, streams_code);
    with_broker_serving(served, answer, &[], async |client| {
        assert!(!client.is_share_group("g").await.expect("a missing API is no error"));
        client.group("g").await.map(|group| group.kind).map_err(|error| error.code())
    })
    .await
}

#[tokio::test]
async fn describing_skips_the_kinds_that_a_broker_lacks_or_has_disabled() {
    let [find, classic, consumer] =
        [ApiKey::FindCoordinator, ApiKey::DescribeGroups, ApiKey::ConsumerGroupDescribe]
            .map(|key| key as i16);
    let served = [find, classic, consumer, ApiKey::StreamsGroupDescribe as i16];
    assert_eq!(kind(&served[..2], 0).await, Err(Some(ResponseError::GroupIdNotFound)));
    assert_eq!(kind(&served[..3], 0).await, Err(Some(ResponseError::GroupIdNotFound)));
    assert_eq!(kind(&served, 0).await, Ok(GroupKind::Streams));
    let denied = ResponseError::TopicAuthorizationFailed;
    assert_eq!(kind(&served, denied.code()).await, Err(Some(denied)));
}

#[tokio::test]
async fn a_listed_group_of_a_disabled_kind_is_not_reported_as_missing() {
    let served =
        [ApiKey::FindCoordinator, ApiKey::DescribeGroups, ApiKey::ConsumerGroupDescribe, ApiKey::ListGroups]
            .map(|key| key as i16);
    let answer = |key, version, port| answer(key, version, port, 0);
    with_broker_serving(&served, answer, &[], async |client| {
        for (id, code) in
            [("disabled", ResponseError::UnsupportedVersion), ("g", ResponseError::GroupIdNotFound)]
        {
            assert_eq!(client.group(id).await.expect_err(id).code(), Some(code));
        }
    })
    .await;
}
