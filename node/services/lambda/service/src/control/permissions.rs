//! Checks the permissions that a validated request needs in addition to its own action: the caller's permissions on the
//! role, code, layers and tags that it names, and the execution role's permissions on streams and destinations.
//!
//! The error texts are Lambda's, because deployment tools look for them to decide whether to retry.

use super::{ControlCall, change_error};
use crate::{
    Functions,
    bucket_destination::record_key,
    no_leader,
    permissions::{
        FunctionResource, MappingResource, RoleSession, TableResource, caller::lambda_action, may_assume, roles_of,
    },
};
use stator_aws::{
    Error,
    arn::{Arn, Owner},
};
use stator_catalog::{Catalog, Change, MappingId};
use stator_cluster::Deadline;
use stator_dynamodb_model::api::operation::{ItemAccess, READ_ACTIONS, streams::label_text};
use stator_gateway::{Action, Call, Context, Keys, Resource, Tagged, WithAnyTags};
use stator_iam::{Iam, LAMBDA_SERVICE};
use stator_item::{Item, Value};
use stator_lambda_model::{
    api::{
        FunctionReference, LambdaError, function_arn,
        generated::{EnvironmentError, EnvironmentResponse, FunctionConfiguration},
        layer_arn,
        operation::{
            ChangeRequest, CodeOrigin, CreateFunction, Destination, VersionView, ZipSource, named_layer_arn,
            select_local_copies,
        },
    },
    state::{self as state, EventSource, FunctionLayer, LambdaCatalog, MappingSettings, direct_invocation_keys},
};
use stator_s3_model::state::{AnyObjectTags, NamedResource};
use stator_sqs_model::state::Queues;
use std::{collections::BTreeMap, sync::Arc};

/// Checks the further permissions of one request.
pub(super) struct Authorizer<'a, 'c> {
    functions: &'a Functions,
    call: &'a Call<'c>,
    owner: &'a Owner,
    deadline: Deadline,
}

impl<'c> ControlCall<'_, 'c> {
    pub(super) fn authorizer(&self) -> Authorizer<'_, 'c> {
        Authorizer { functions: self.functions, call: self.call, owner: &self.owner, deadline: self.deadline }
    }
}

impl Authorizer<'_, '_> {
    pub(super) async fn authorize_creation(&self, input: &mut CreateFunction) -> Result<(), LambdaError> {
        self.authorize_layers(&mut input.spec.configuration.layers).await?;
        let (name, configuration) = (&input.function.name, &input.spec.configuration);
        if !input.spec.tags.is_empty() {
            let (function, keys) = (FunctionResource::new(name, None), Keys::tagging(&input.spec.tags));
            self.call.authorize_with(lambda_action("TagResource"), &function, &keys)?;
        }
        let function = Tagged(function_arn(self.owner, name, None), Some(&input.spec.tags));
        self.check_publishing(&function, input.publish)?;
        self.authorize_code(&input.code)?;
        self.authorize_role(name, &configuration.role).await
    }

    /// Checks that a caller who sets `Publish` is not denied PublishVersion.
    pub(super) fn check_publishing(&self, function: &dyn Resource, publish: bool) -> Result<(), Error> {
        if publish { self.call.check_not_denied(lambda_action("PublishVersion"), function, &()) } else { Ok(()) }
    }

    /// Checks that the caller may read the layers that it names, and selects the local copies of those of other
    /// accounts. A policy written for AWS names no copy, so a copy needs no `Allow`, but it must not be denied.
    pub(super) async fn authorize_layers(&self, layers: &mut [FunctionLayer]) -> Result<(), LambdaError> {
        let action = lambda_action("GetLayerVersion");
        for layer in layers.iter() {
            self.call.authorize(action, &named_layer_arn(layer, self.owner).as_str()).map(drop)?;
        }
        if layers.iter().all(|layer| layer.foreign_arn.is_none()) {
            return Ok(());
        }
        select_local_copies(layers, self.functions.tables.newest(self.deadline).await.layers())?;
        for copy in layers.iter().filter(|layer| layer.foreign_arn.is_some()) {
            self.call.check_not_denied(action, &layer_arn(self.owner, &copy.name, Some(copy.version)), &())?;
        }
        Ok(())
    }

    /// Checks that the caller may read a function's code, because the node reads it with its own credentials. An image
    /// counts as one of this account's in ECR, whatever its registry, so that policies written for AWS apply.
    pub(super) fn authorize_code(&self, origin: &CodeOrigin) -> Result<(), Error> {
        let uri = match origin {
            CodeOrigin::Zip(source) => return self.authorize_zip(source),
            CodeOrigin::Image(uri) => uri,
        };
        let (_registry, repository) = state::split_image_uri(uri).0.split_once('/').unwrap_or_default();
        let arn = self.owner.arn("ecr", format_args!("repository/{repository}"));
        ["BatchGetImage", "GetDownloadUrlForLayer"]
            .into_iter()
            .try_for_each(|name| self.call.authorize(Action { service: "ecr", name }, &arn.as_str()).map(drop))
    }

    /// Checks that the caller may read a zip file that is in a bucket.
    pub(super) fn authorize_zip(&self, source: &ZipSource) -> Result<(), Error> {
        let ZipSource::Bucket(object) = source else { return Ok(()) };
        let name = if object.version.is_some() { "GetObjectVersion" } else { "GetObject" };
        let object = NamedResource::object(&object.bucket, &object.key);
        self.call.authorize_with(Action { service: "s3", name }, &object, &AnyObjectTags).map(drop)
    }

    /// Checks that the caller may pass `role` to the function, and that Lambda can assume it.
    pub(super) async fn authorize_role(&self, function: &str, role: &str) -> Result<(), LambdaError> {
        if self.call.identity()?.is_none() {
            return Ok(());
        }
        // Do not fall back to this node's catalog, which may lack a change of the role's trust policy.
        let catalog = self.functions.tables.fresh(self.deadline).await.ok_or_else(no_leader)?;
        let catalog = self.adopt(catalog).await?;
        // An adopted role is also known by the ARNs that functions used for it, even those of another account.
        let role = catalog.section::<Iam>().role_with_arn(role).map_or(role, |known| known.meta.arn.as_str());
        if Arn::parse(role).is_some_and(|arn| arn.account_id != self.owner.account_id) {
            return Err(Error::AccessDenied("Cross-account pass role is not allowed.".to_owned()).into());
        }
        self.call.authorize_pass_role(role, LAMBDA_SERVICE, &function_arn(self.owner, function, None))?;
        let now_ms = self.functions.environment.clock.wall_ms();
        if !may_assume(&catalog, function, role, now_ms) {
            return Err(LambdaError::invalid("The role defined for the function cannot be assumed by Lambda."));
        }
        Ok(())
    }

    /// Checks that the caller is not denied the current role of a function whose code or configuration it changes.
    pub(super) fn check_current_role(&self, function: &state::Function) -> Result<(), Error> {
        let arn = function_arn(self.owner, &function.name, None);
        self.call.check_role_not_denied(&function.latest.configuration.role, LAMBDA_SERVICE, &arn)
    }

    /// Describes a version, without the variables that the caller is denied.
    pub(super) fn describe(&self, version: &VersionView<'_>) -> Result<FunctionConfiguration, Error> {
        let mut configuration = version.describe(self.owner);
        self.hide_denied_variables(std::slice::from_mut(&mut configuration))?;
        Ok(configuration)
    }

    /// Replaces the environment variables of the versions whose configuration the caller is denied with an error, so
    /// that a client does not take them for none and write that back.
    pub(super) fn hide_denied_variables(&self, versions: &mut [FunctionConfiguration]) -> Result<(), Error> {
        let (denials, reading) = (self.call.denials()?, lambda_action("GetFunctionConfiguration"));
        for version in versions {
            let name = version.function_name.as_deref().unwrap_or_default();
            let is_denied = |qualifier| denials.contains(reading, &FunctionResource::new(name, qualifier), &());
            // The ARN has the alias that the request named.
            let requested = version.function_arn.as_deref().and_then(|arn| arn.split(':').nth(7));
            // The function's own ARN stands for `$LATEST`.
            if is_denied(None) || requested.is_some() && (is_denied(requested) || is_denied(version.version.as_deref()))
            {
                let message = "A policy denies lambda:GetFunctionConfiguration, so the variables are left out.";
                let error = EnvironmentError {
                    error_code: Some("AccessDeniedException".into()),
                    message: Some(message.into()),
                };
                version.environment = Some(EnvironmentResponse { error: Some(error), variables: None });
            }
        }
        Ok(())
    }

    /// Adopts the keys and roles from before IAM, and returns the resulting catalog. This must come before a new
    /// function, because every role that a function names at the first adoption gets unrestricted access.
    async fn adopt(&self, catalog: Arc<Catalog>) -> Result<Arc<Catalog>, LambdaError> {
        let roles = || {
            let versions = catalog.functions().iter().flat_map(|function| function.all_versions());
            versions.map(|version| version.configuration.role.clone()).collect()
        };
        let random = self.functions.environment.random.next_u128();
        let Some(change) = stator_iam::adoption(&catalog, roles, random) else { return Ok(catalog) };
        self.functions.tables.change(Change::from(change), self.deadline).await.map_err(change_error)?;
        self.functions.tables.fresh(self.deadline).await.ok_or_else(no_leader)
    }

    /// Returns the catalog to check an execution role against, or `None` if roles are not enforced.
    pub(super) async fn catalog_for_roles(&self) -> Result<Option<Arc<Catalog>>, LambdaError> {
        if self.call.identity()?.is_none() {
            return Ok(None);
        }
        Ok(Some(self.functions.tables.newest(self.deadline).await))
    }

    /// Checks that the function's role may write to the destinations that a change sets.
    pub(super) async fn authorize_destinations(&self, request: &ChangeRequest) -> Result<(), LambdaError> {
        let arns = request.destinations();
        if arns.is_empty() {
            return Ok(());
        }
        let Some(catalog) = self.catalog_for_roles().await? else { return Ok(()) };
        let roles = request.role().map_or_else(|| roles_of(&catalog, &request.function), |role| vec![role]);
        // A missing function has no role, and is reported when the change is applied.
        for role in roles.into_iter().filter(|role| !role.is_empty()) {
            for arn in &arns {
                self.authorize_event_destination(&catalog, (&request.function.name, role), arn)?;
            }
        }
        Ok(())
    }

    /// Checks that the role of a new function may write to its dead-letter target.
    pub(super) async fn authorize_dead_letter(&self, input: &CreateFunction, arn: &str) -> Result<(), LambdaError> {
        let Some(catalog) = self.catalog_for_roles().await? else { return Ok(()) };
        self.authorize_event_destination(&catalog, (&input.function.name, &input.spec.configuration.role), arn)
    }

    fn authorize_event_destination(
        &self,
        catalog: &Catalog,
        (function, role): (&str, &str),
        arn: &str,
    ) -> Result<(), LambdaError> {
        let Some(destination) = Destination::parse(arn, self.owner) else { return Ok(()) };
        let session = RoleSession::new(catalog, function, role, self.functions.environment.clock.wall_ms());
        let source = format!("async/{function}");
        self.check_destination_caller(catalog, &destination, &source)?;
        self.try_destination(catalog, &session, &destination, &source).map_err(LambdaError::invalid)
    }

    /// Checks that a mapping does nothing for its caller that a policy denies it: reading `source`, if that exists, and
    /// invoking `function`. AWS asks the caller for neither permission, so no `Allow` is needed.
    pub(super) fn check_mapping_caller(
        &self,
        catalog: &Catalog,
        source: &EventSource,
        function: &str,
    ) -> Result<(), Error> {
        let call = self.call;
        if let Some(reference) = FunctionReference::parse(function) {
            let function = FunctionResource::new(&reference.name, reference.qualifier.as_deref());
            call.check_not_denied(lambda_action("InvokeFunction"), &function, &direct_invocation_keys())?;
        }
        let check = |service, names: &[&str], resource: &dyn stator_gateway::Resource, keys: &dyn Context| {
            names.iter().try_for_each(|name| call.check_not_denied(Action { service, name }, resource, keys))
        };
        match source {
            EventSource::Table(source) => {
                let stream = source.stream;
                let Some((table, _)) = catalog.stream_of(source.table, stream, 0) else { return Ok(()) };
                let resource =
                    &TableResource { id: table.id, name: &table.name, stream: Some(stream), tags: Some(&table.tags) };
                check("dynamodb", &["GetShardIterator"], resource, &())?;
                check("dynamodb", &["GetRecords"], resource, &ItemAccess::all().without_table("GetRecords"))?;
                // The records contain the table's items.
                let table = &TableResource { stream: None, ..*resource };
                READ_ACTIONS
                    .iter()
                    .try_for_each(|name| check("dynamodb", &[name], table, &ItemAccess::all().without_table(name)))
            }
            EventSource::Queue(source) => {
                let Some(queue) = catalog.section::<Queues>().get(source.name()) else { return Ok(()) };
                check("sqs", &["ReceiveMessage", "DeleteMessage"], &**queue, &())
            }
            EventSource::Kinesis(source) => {
                let Some(stream) = source.find(catalog).map(Arc::as_ref) else { return Ok(()) };
                check("kinesis", &["GetRecords", "GetShardIterator"], stream, &())?;
                let Some(consumer) = stream.consumers.iter().find(|one| one.arn == source.arn) else { return Ok(()) };
                check("kinesis", &["SubscribeToShard"], stream, &())?;
                check("kinesis", &["SubscribeToShard"], consumer, &())
            }
        }
    }

    /// Checks that the caller may give a new mapping these tags.
    pub(super) fn authorize_mapping_tags(&self, id: MappingId, tags: &BTreeMap<String, String>) -> Result<(), Error> {
        if tags.is_empty() {
            return Ok(());
        }
        self.call.authorize_with(lambda_action("TagResource"), &MappingResource(id), &Keys::tagging(tags)).map(drop)
    }

    /// Checks that the function's role may read a mapping's source and write to its destination. An update that changes
    /// neither the function nor the destination of the `known` settings is not checked, so that a mapping whose role
    /// has lost its permissions can be disabled.
    pub(super) fn authorize_mapping_role(
        &self,
        catalog: &Catalog,
        (id, source, known): (MappingId, &EventSource, Option<&MappingSettings>),
        settings: &MappingSettings,
    ) -> Result<(), LambdaError> {
        let has_new_function = known.is_none_or(|known| known.function != settings.function);
        let is_new = has_new_function || known.is_some_and(|known| known.on_failure != settings.on_failure);
        let destination = settings.on_failure.as_ref().filter(|_| is_new).and_then(|destination| match destination {
            state::Destination::Function(arn) => FunctionReference::parse(arn).map(Destination::Function),
            state::Destination::QueueOrTopic(arn) => Destination::parse(arn, self.owner),
            state::Destination::Table(table) => Some(Destination::Table(table.clone())),
            state::Destination::Bucket(bucket) => Some(Destination::Bucket(bucket.clone())),
        });
        let (prefix, now_ms) = (format!("{id}/shard"), self.functions.environment.clock.wall_ms());
        destination.iter().try_for_each(|destination| self.check_destination_caller(catalog, destination, &prefix))?;
        let decision = RoleSession::for_each(catalog, &settings.function, now_ms, |session| {
            if has_new_function {
                self.authorize_read(catalog, session, source)?;
            }
            let Some(destination) = &destination else { return Ok(()) };
            self.try_destination(catalog, session, destination, &prefix)
        });
        decision.map_err(LambdaError::invalid)
    }

    /// Checks that a role may read a source, if that exists.
    fn authorize_read(&self, catalog: &Catalog, role: &RoleSession<'_>, source: &EventSource) -> Result<(), String> {
        match source {
            EventSource::Table(source) => {
                let Some((table, _)) = catalog.stream_of(source.table, source.stream, 0) else { return Ok(()) };
                role.authorize_stream((table.id, &table.name), source.stream).map_err(|denial| {
                    format!(
                        "Cannot access stream {}. Please ensure the role can perform the GetRecords, GetShardIterator, \
                         DescribeStream, and ListStreams Actions on your stream in IAM. {denial}",
                        self.owner.stream_arn(&table.name, &label_text(source.stream))
                    )
                })
            }
            EventSource::Queue(source) => {
                catalog.section::<Queues>().get(source.name()).map_or(Ok(()), |queue| role.authorize_polling(queue))
            }
            EventSource::Kinesis(source) => {
                source.find(catalog).map_or(Ok(()), |stream| role.authorize_kinesis(stream, &source.arn))
            }
        }
    }

    /// Checks that no policy denies the caller what a destination does for it. AWS checks only the function's role, so
    /// no `Allow` is needed. `source` is as for [`Self::try_destination`].
    fn check_destination_caller(
        &self,
        catalog: &Catalog,
        destination: &Destination,
        source: &str,
    ) -> Result<(), Error> {
        let check = |service, name, resource: &dyn stator_gateway::Resource, keys: &dyn Context| {
            self.call.check_not_denied(Action { service, name }, resource, keys)
        };
        let send = |service, name| {
            let receiver = crate::permissions::receiver(catalog, self.owner, destination);
            receiver.map_or(Ok(()), |receiver| check(service, name, &*receiver, &()))
        };
        match destination {
            Destination::Queue(_) => send("sqs", "SendMessage"),
            Destination::Topic(_) => send("sns", "Publish"),
            Destination::Bus(_) => send("events", "PutEvents"),
            // A mapping's destination function or table may be created later.
            Destination::Function(target) if catalog.functions().get(&target.name).is_none() => {
                let arn = function_arn(self.owner, &target.name, target.qualifier.as_deref());
                check("lambda", "InvokeFunction", &WithAnyTags(arn), &direct_invocation_keys())
            }
            Destination::Function(target) => {
                check("lambda", "InvokeFunction", &FunctionResource::of(catalog, target), &direct_invocation_keys())
            }
            Destination::Bucket(bucket) => {
                let key =
                    record_key(source, self.functions.environment.clock.wall_ms(), &self.functions.new_request_id());
                check("s3", "PutObject", &NamedResource::object(bucket, &key), &())
            }
            Destination::Table(name) => {
                let all = ItemAccess::all();
                let keys = &all.without_table("PutItem");
                let Some(table) = catalog.table(name) else {
                    return check("dynamodb", "PutItem", &WithAnyTags(self.owner.table_arn(name)), keys);
                };
                check(
                    "dynamodb",
                    "PutItem",
                    &TableResource { id: table.id, name, stream: None, tags: Some(&table.tags) },
                    keys,
                )
            }
        }
    }

    /// Authorizes the delivery of a sample record. Each real delivery is authorized again, with its own key and
    /// attributes. `source` is the part of an object's key that names the function or mapping.
    fn try_destination(
        &self,
        catalog: &Catalog,
        session: &RoleSession<'_>,
        destination: &Destination,
        source: &str,
    ) -> Result<(), String> {
        let (id, now_ms) = (self.functions.new_request_id(), self.functions.environment.clock.wall_ms());
        let send = |service, name| match crate::permissions::receiver(catalog, self.owner, destination) {
            Some(resource) => session.authorize(Action { service, name }, &*resource, &()),
            // The caller reports a missing destination.
            None => Ok(()),
        };
        let (call, decision) = match destination {
            Destination::Queue(_) => ("SendMessage on SQS", send("sqs", "SendMessage")),
            Destination::Topic(_) => ("Publish on SNS", send("sns", "Publish")),
            Destination::Bus(_) => ("PutEvents on EventBridge", send("events", "PutEvents")),
            Destination::Function(target) => ("InvokeFunction on Lambda", session.authorize_invoke(target)),
            Destination::Bucket(bucket) => {
                ("PutObject on S3", session.authorize_object(bucket, &record_key(source, now_ms, &id)))
            }
            Destination::Table(name) => {
                // A mapping's destination table may be created later.
                let Some(table) = catalog.table(name) else { return Ok(()) };
                let item = Item::from([(table.key.hash.name.clone(), Value::String(id))]);
                ("PutItem on DynamoDB", session.authorize_items(table, &[item]))
            }
        };
        decision
            .map_err(|denial| format!("The provided execution role does not have permissions to call {call}. {denial}"))
    }
}
