//! The tags of APIs, stages and custom domains.

use crate::{
    state::{Api, Domain, Stage, StringMap},
    v2::{
        Call,
        collection::find,
        error::{Result, bad_request, ensure},
        generated as wire,
    },
};
use stator_aws::{rest::Response, tags::is_tag_text};

/// Checks the keys and values. The transaction limits their number.
pub fn check(tags: &StringMap) -> Result<()> {
    tags.iter().try_for_each(|(key, value)| {
        let fits = (1..=128).contains(&key.chars().count()) && value.chars().count() <= 256;
        ensure(fits, "A tag needs a key of 1 to 128 characters, and a value of at most 256.")?;
        ensure(!stator_aws::tags::is_reserved(key), "A tag's key must not start with 'aws:'.")?;
        ensure(is_tag_text(key) && is_tag_text(value), "A tag may have only letters, digits, spaces and _.:/=+-@.")
    })
}

/// A copy of the stored resource that contains the tags.
enum Tagged {
    Api(Box<Api>),
    Domain(Domain),
}

impl Tagged {
    fn save(self, call: &mut Call<'_>) -> Result<()> {
        match self {
            Tagged::Api(mut api) => call.save(&mut api)?,
            Tagged::Domain(domain) => call.transaction.put_domain(domain),
        }
        Ok(())
    }
}

/// Runs `access` on the tags of the resource that `arn` names. Returns the resource and the result.
fn with_tags<T>(call: &Call<'_>, arn: &str, access: impl FnOnce(&mut StringMap) -> T) -> Result<(Tagged, T)> {
    if let Some(name) =
        arn.strip_prefix(&format!("arn:aws:apigateway:{}::/domainnames/", call.transaction.owner.region))
    {
        let mut domain = call.transaction.domain(name)?;
        let result = access(&mut domain.tags);
        return Ok((Tagged::Domain(domain), result));
    }
    let prefix = format!("arn:aws:apigateway:{}::/apis/", call.transaction.owner.region);
    let path = arn.strip_prefix(&prefix).ok_or_else(|| bad_request(format!("The ARN must start with {prefix}.")))?;
    let (id, stage) = path.split_once("/stages/").map_or((path, None), |(id, stage)| (id, Some(stage)));
    let mut api = call.api_by_id(id)?;
    let result = access(match stage {
        Some(name) => &mut find::<Stage>(&mut api, name)?.tags,
        None => &mut api.settings.tags,
    });
    Ok((Tagged::Api(Box::new(api)), result))
}

pub fn get(call: &mut Call<'_>) -> Result<Response> {
    let input: wire::GetTagsRequest = call.input()?;
    let (_, tags) = with_tags(call, &input.resource_arn, std::mem::take)?;
    call.respond(wire::GetTagsResponse { tags: Some(tags) })
}

pub fn tag(call: &mut Call<'_>) -> Result<Response> {
    let input: wire::TagResourceRequest = call.input()?;
    let added = input.tags.unwrap_or_default();
    check(&added)?;
    let (tagged, ()) = with_tags(call, &input.resource_arn, |tags| tags.extend(added))?;
    tagged.save(call)?;
    call.respond(wire::TagResourceResponse {})
}

pub fn untag(call: &mut Call<'_>) -> Result<Response> {
    let input: wire::UntagResourceRequest = call.input()?;
    let (tagged, ()) =
        with_tags(call, &input.resource_arn, |tags| tags.retain(|key, _| !input.tag_keys.contains(key)))?;
    tagged.save(call)?;
    Ok(Response::empty(call.status))
}
