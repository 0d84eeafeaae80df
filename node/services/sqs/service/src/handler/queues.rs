//! The operations on the definitions of queues.

use super::request::{Found, Request, action, failed, sentence};
use crate::entity;
use stator_aws::{Error, pagination, tags};
use stator_catalog::Catalog;
use stator_cluster::ChangeError;
use stator_gateway::{Allowed, Keys, Resource, Tagged};
use stator_messages::{EntityId, Mode, Refusal};
use stator_messaging::MessagesError;
use stator_sqs_model::{
    api::{Operation, SqsError, attributes, check_queue_name, generated::*, permissions, queue_name_of_url, requests},
    state::{Queue, QueueChange, QueueRefusal, Queues},
};
use std::sync::Arc;

/// The most attempts of a change that conflicts with others.
const CHANGE_ATTEMPTS_MAX: usize = 16;
/// The most queues in one page of a list.
const PAGE_MAX: u64 = 1_000;

/// Applies a change. Returns `false` if another change of the queue came first.
async fn change(request: &Request<'_>, allowed: Allowed, change: QueueChange) -> Result<bool, SqsError> {
    match request.call.gateway.tables.get(allowed).change(change.into(), request.deadline()).await {
        Ok(_) => Ok(true),
        Err(ChangeError::Refused(refusal)) => match refusal.get::<Queues>() {
            Some(QueueRefusal::Exists | QueueRefusal::Conflict) => Ok(false),
            Some(limit) => Err(SqsError::new(errors::OVER_LIMIT, sentence(limit))),
            None => Err(SqsError::new(errors::UNSUPPORTED_OPERATION, sentence(&refusal))),
        },
        Err(ChangeError::DeadlinePassed) => Err(Error::internal().into()),
    }
}

/// Gives a queue's entity the settings in this node's catalog, which includes this request's change.
async fn configure(request: &Request<'_>, allowed: Allowed, entity: EntityId) -> Result<(), SqsError> {
    let catalog = request.call.gateway.tables.catalog();
    let queues = catalog.section::<Queues>();
    let Some(queue) = queues.with_entity(entity) else { return Ok(()) };
    let messages = request.messages.get(allowed);
    entity::configure(messages, entity, queues.settings(queue), request.deadline()).await.map_err(failed)
}

/// Updates the entities of the queues whose dead-letter queue was just created, changed or deleted.
async fn configure_sources(request: &Request<'_>, allowed: Allowed, name: &str) {
    let catalog = request.call.gateway.tables.catalog();
    for source in catalog.section::<Queues>().sources_of(name) {
        // The sweep updates the remaining ones within seconds.
        if configure(request, allowed, source.entity).await.is_err() {
            return;
        }
    }
}

/// Checks a queue's redrive policy, unless it is the same as that of the `old` definition.
fn check_redrive_policy(
    request: &Request<'_>,
    catalog: &Catalog,
    old: Option<&Queue>,
    new: &Queue,
) -> Result<(), SqsError> {
    let old_policy = old.and_then(|old| old.redrive_policy.as_ref());
    let Some(policy) = new.redrive_policy.as_ref().filter(|policy| Some(*policy) != old_policy) else { return Ok(()) };
    let target = attributes::dead_letter_queue(catalog.section(), new, policy)?;
    // AWS asks for no permission, but a caller must not empty or fill a queue that denies it.
    if let Some(old) = old {
        for operation in [Operation::ReceiveMessage, Operation::DeleteMessage] {
            request.call.check_not_denied(action(operation), old, &())?;
        }
    }
    Ok(request.call.check_not_denied(action(Operation::SendMessage), target, &())?)
}

pub(super) async fn create_queue(
    request: &Request<'_>,
    input: CreateQueueRequest,
) -> Result<CreateQueueResult, SqsError> {
    let (name, given, tags) = (input.queue_name, input.attributes.unwrap_or_default(), input.tags.unwrap_or_default());
    check_queue_name(&name)?;
    let tags = requests::TAG_RULES.validate(tags)?;
    let (owner, keys) = (request.call.gateway.owner()?, Keys::tagging(&tags));
    for _ in 0..CHANGE_ATTEMPTS_MAX {
        let catalog = request.call.refresh().await?;
        let existing = catalog.section::<Queues>().get(&name).map(Arc::as_ref);
        let allowed = request.call.authorize_with(request.action, &request.resource(&name, existing)?, &keys)?;
        if !tags.is_empty() {
            request.call.authorize_with(action(Operation::TagQueue), &request.resource(&name, existing)?, &keys)?;
        }
        let mut queue = Queue::new(&name, request.call.gateway.environment.random.next_u128(), request.now_ms());
        attributes::set_initial(&owner, &mut queue, &given)?;
        let entity = existing.map_or(queue.entity, |existing| existing.entity);
        if let Some(existing) = existing {
            attributes::check_equal(&owner, existing, &given)?;
        } else {
            check_redrive_policy(request, &catalog, None, &queue)?;
            if queue.policy.is_some() {
                let created = Tagged(queue.arn(&owner), Some(&tags));
                request.call.check_not_denied(action(Operation::AddPermission), &created, &keys)?;
            }
            let new = Box::new(Queue { tags: tags.clone(), ..queue });
            if !change(request, allowed, QueueChange::Create(new)).await? {
                continue;
            }
            configure_sources(request, allowed, &name).await;
        }
        configure(request, allowed, entity).await?;
        return Ok(CreateQueueResult { queue_url: Some(request.url_prefix()? + &name) });
    }
    Err(Error::unavailable().into())
}

pub(super) async fn delete_queue(request: &Request<'_>, input: DeleteQueueRequest) -> Result<(), SqsError> {
    let Found { queue, allowed, .. } =
        request.queue_to_change(queue_name_of_url(&input.queue_url)?, &Keys::default()).await?;
    // A conflict means that another request has just deleted the queue.
    change(request, allowed, QueueChange::Delete(queue.entity)).await?;
    configure_sources(request, allowed, &queue.name).await;
    let messages = request.messages.get(allowed);
    entity::configure(messages, queue.entity, entity::CLOSED, request.deadline()).await.map_err(failed)
}

pub(super) async fn purge(request: &Request<'_>, input: PurgeQueueRequest) -> Result<(), SqsError> {
    let Found { queue, allowed, .. } =
        request.queue_to_change(queue_name_of_url(&input.queue_url)?, &Keys::default()).await?;
    match request.messages.get(allowed).purge(queue.entity, request.deadline()).await {
        // A restored queue has no entity before its first message.
        Ok(()) | Err(MessagesError::Refused(Refusal::NoSuchEntity)) => Ok(()),
        Err(error) => Err(failed(error)),
    }
}

/// Changes a queue's definition with `edit`, and starts again if another change comes first.
async fn update(
    request: &Request<'_>,
    url: &str,
    keys: &Keys,
    edit: impl Fn(&mut Queue) -> Result<(), SqsError>,
) -> Result<(), SqsError> {
    for _ in 0..CHANGE_ATTEMPTS_MAX {
        let Found { catalog, queue: old, allowed } = request.queue_to_change(queue_name_of_url(url)?, keys).await?;
        let mut new = Queue::clone(&old);
        edit(&mut new)?;
        check_redrive_policy(request, &catalog, Some(&old), &new)?;
        let affects_sources = new.redrive_allow_policy != old.redrive_allow_policy;
        if change(request, allowed, QueueChange::Update(Box::new(new))).await? {
            if affects_sources {
                configure_sources(request, allowed, &old.name).await;
            }
            return configure(request, allowed, old.entity).await;
        }
    }
    Err(Error::unavailable().into())
}

/// Like `update`, for a change of attributes.
async fn modify(
    request: &Request<'_>,
    url: &str,
    edit: impl Fn(&mut Queue) -> Result<(), SqsError>,
) -> Result<(), SqsError> {
    let modify = |queue: &mut Queue| {
        queue.modified_ms = request.now_ms();
        edit(queue)
    };
    update(request, url, &Keys::default(), modify).await
}

pub(super) async fn set_attributes(request: &Request<'_>, input: SetQueueAttributesRequest) -> Result<(), SqsError> {
    let owner = request.call.gateway.owner()?;
    let set = |queue: &mut Queue| {
        if input.attributes.contains_key("Policy") {
            request.call.check_permissions_not_denied("sqs", &*queue)?;
        }
        attributes::set(&owner, queue, &input.attributes)
    };
    modify(request, &input.queue_url, set).await
}

pub(super) async fn add_permission(request: &Request<'_>, input: AddPermissionRequest) -> Result<(), SqsError> {
    let owner = request.call.gateway.owner()?;
    modify(request, &input.queue_url, |queue| permissions::add(&owner, queue, &input)).await
}

pub(super) async fn remove_permission(request: &Request<'_>, input: RemovePermissionRequest) -> Result<(), SqsError> {
    modify(request, &input.queue_url, |queue| permissions::remove(queue, &input.label)).await
}

pub(super) async fn tag(request: &Request<'_>, input: TagQueueRequest) -> Result<(), SqsError> {
    let set = requests::TAG_RULES.validate(&input.tags)?;
    let too_many = || (requests::TAG_RULES.error)(tags::TagError::TooMany);
    let add = |queue: &mut Queue| tags::apply(&mut queue.tags, set.clone(), &[], too_many());
    update(request, &input.queue_url, &Keys::tagging(&input.tags), add).await
}

pub(super) async fn untag(request: &Request<'_>, input: UntagQueueRequest) -> Result<(), SqsError> {
    let remove = |queue: &mut Queue| {
        queue.tags.retain(|key, _| !input.tag_keys.contains(key));
        Ok(())
    };
    update(request, &input.queue_url, &Keys::untagging(&input.tag_keys), remove).await
}

pub(super) async fn list_tags(
    request: &Request<'_>,
    input: ListQueueTagsRequest,
) -> Result<ListQueueTagsResult, SqsError> {
    let Found { queue, .. } = request.latest_queue(queue_name_of_url(&input.queue_url)?).await?;
    Ok(ListQueueTagsResult { tags: (!queue.tags.is_empty()).then(|| queue.tags.clone()) })
}

pub(super) async fn get_attributes(
    request: &Request<'_>,
    input: GetQueueAttributesRequest,
) -> Result<GetQueueAttributesResult, SqsError> {
    let Found { queue, allowed, .. } = request.latest_queue(queue_name_of_url(&input.queue_url)?).await?;
    let names = input.attribute_names.unwrap_or_default();
    let mut selected = attributes::get(&request.call.gateway.owner()?, &queue, &names)?;
    if attributes::needs_messages(&names) {
        let inspection = request
            .messages
            .get(allowed)
            .inspect(queue.entity, Mode::Pull, 0, request.deadline())
            .await
            .map_err(failed)?;
        let measured = attributes::measured(&inspection.stats, inspection.bytes, request.now_ms());
        selected.extend(measured.into_iter().filter(|(name, _)| attributes::is_selected(&names, name)));
    }
    Ok(GetQueueAttributesResult { attributes: (!selected.is_empty()).then_some(selected) })
}

pub(super) async fn get_url(request: &Request<'_>, input: GetQueueUrlRequest) -> Result<GetQueueUrlResult, SqsError> {
    let account_id = request.call.gateway.owner()?.account_id;
    if check_queue_name(&input.queue_name).is_err()
        || input.queue_owner_aws_account_id.is_some_and(|owner| owner != account_id)
    {
        return Err(SqsError::no_such_queue());
    }
    request.latest_queue(&input.queue_name).await?;
    Ok(GetQueueUrlResult { queue_url: Some(request.url_prefix()? + &input.queue_name) })
}

pub(super) async fn list_queues(request: &Request<'_>, input: ListQueuesRequest) -> Result<ListQueuesResult, SqsError> {
    request.call.authorize(request.action, &request.resource("", None)?)?;
    let (catalog, prefix) =
        (request.call.gateway.tables.newest(request.deadline()).await, input.queue_name_prefix.unwrap_or_default());
    let matching = catalog.section::<Queues>().iter().filter(|queue| queue.name.starts_with(&prefix));
    let (urls, next_token) = page(request, matching, input.max_results, input.next_token)?;
    Ok(ListQueuesResult { next_token, queue_urls: (!urls.is_empty()).then_some(urls) })
}

pub(super) async fn list_sources(
    request: &Request<'_>,
    input: ListDeadLetterSourceQueuesRequest,
) -> Result<ListDeadLetterSourceQueuesResult, SqsError> {
    let Found { catalog, queue, .. } = request.latest_queue(queue_name_of_url(&input.queue_url)?).await?;
    let sources = catalog.section::<Queues>().sources_of(&queue.name);
    let (queue_urls, next_token) = page(request, sources, input.max_results, input.next_token)?;
    Ok(ListDeadLetterSourceQueuesResult { next_token, queue_urls })
}

/// Returns the URLs of the queues after the name in `token`. As at AWS, only a request with `MaxResults` gets the
/// next token.
fn page<'q>(
    request: &Request<'_>,
    queues: impl Iterator<Item = &'q Arc<Queue>>,
    max_results: Option<i64>,
    token: Option<String>,
) -> Result<(Vec<String>, Option<String>), SqsError> {
    let (limit, prefix) = (requests::in_range("MaxResults", max_results, 1..=PAGE_MAX)?, request.url_prefix()?);
    let rest = queues.skip_while(|queue| Some(&queue.name) <= token.as_ref());
    let (page, next) = pagination::page(rest, limit.unwrap_or(PAGE_MAX) as usize, |last| last.name.clone());
    Ok((page.iter().map(|queue| format!("{prefix}{}", queue.name)).collect(), limit.and(next)))
}
