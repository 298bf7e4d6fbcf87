//! `portcullis grants`: prints the Roles and RoleBindings that let a gateway read its Secrets.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::Args;
use futures_util::{StreamExt, TryStreamExt, stream};
use portcullis_admin::api::{GrantsResponse, NameJson};
use portcullis_base::names::object::ObjectName;
use portcullis_settings::choices::SecretAccess;
use portcullis_store::grants::is_api_name;
use serde_json::{Value, json};

use super::admin::{AdminArgs, AdminOutput};
use super::cluster::{CONCURRENT, ClusterClient};
use super::output::EscapedText;
use super::own_container;
use super::report::TargetArgs;

const PATH: &str = "/api/v1/grants";

/// Print missing Secret grants as manifests for kubectl apply
///
/// With secret-access: granted, the gateway reads only the Secrets that each namespace has granted
/// it. For pods without that setting, this command prints every grant they would need. Review the
/// output before you apply it: anyone who writes an Ingress or a Gateway can add Secrets to the
/// list.
#[derive(Args, Clone, Debug)]
pub struct GrantsArgs {
    /// Also print grants for the Secrets that the gateway can already read
    #[arg(long)]
    all: bool,
    /// Grant access to all Secrets in each namespace, except the gateway's own namespace
    #[arg(long)]
    whole_namespaces: bool,
    /// ServiceAccount to grant access to [default: the gateway's]
    #[arg(long, value_name = "NAMESPACE/NAME", value_parser = parse_account)]
    service_account: Option<ObjectName>,
    #[command(flatten)]
    target: TargetArgs,
}

/// One replica's response, and the ServiceAccount that it runs as.
struct ReplicaGrants {
    account: ObjectName,
    /// Whether the replica is known to run with `secret-access: all`.
    reads_all_secrets: bool,
    document: GrantsResponse,
}

/// Permission for one account to read one Secret, or all Secrets in a namespace.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RoleGrant {
    namespace: String,
    secret: Option<String>,
    account: ObjectName,
}

impl GrantsArgs {
    /// Prints the grants as YAML, or as a JSON `List`.
    ///
    /// # Errors
    /// No replica responds, its account is unknown, or the output cannot be written.
    pub fn run(self) -> anyhow::Result<ExitCode> {
        let answers = if self.target.cluster.is_used() {
            let cluster = ClusterClient::connect(&self.target.cluster)?;
            cluster.run(ask_replicas(&cluster))?
        } else {
            vec![ask_admin_port(&self.target.admin)?]
        };

        let grants = self.grants(&answers)?;
        if grants.is_empty() {
            errln!("info: no grant is missing; --all also lists Secrets that the gateway can read");
        }

        let text = match self.target.admin.output {
            AdminOutput::Table | AdminOutput::Wide => {
                EscapedText::document(&grants.iter().map(RoleGrant::manifests).collect::<String>())
            }
            AdminOutput::Json => {
                let mut items: Vec<Value> = Vec::new();
                for grant in &grants {
                    items.extend(serde_saphyr::from_multiple::<Value>(&grant.manifests())?);
                }
                EscapedText::json(&json!({ "apiVersion": "v1", "kind": "List", "items": items }))?
            }
        };
        text.print().context("cannot write the output")?;
        Ok(ExitCode::SUCCESS)
    }

    /// Returns the grants that any of the replicas needs. A grant is a Role and RoleBinding that
    /// let the gateway read one Secret, or all Secrets in a namespace.
    fn grants(&self, answers: &[ReplicaGrants]) -> anyhow::Result<BTreeSet<RoleGrant>> {
        let mut grants = BTreeSet::new();
        let mut invalid = BTreeSet::new();
        for answer in answers {
            let account = self.service_account.as_ref().unwrap_or(&answer.account);
            if !is_api_name(account) {
                bail!(
                    "the gateway does not know its ServiceAccount: name it with --service-account \
                     NAMESPACE/NAME"
                );
            }

            // Normally only the Secrets that the gateway cannot read yet need a grant. A gateway
            // that may read all Secrets cannot tell which of them are also granted, so it needs
            // every referenced one, as with `--all`.
            let wanted = if self.all || answer.reads_all_secrets {
                &answer.document.referenced
            } else {
                &answer.document.missing
            };
            for secret in wanted.iter().map(object_name) {
                // Tenants write these names. In a Role, an empty one would match all Secrets.
                if !is_api_name(&secret) {
                    invalid.insert(secret);
                    continue;
                }

                // The gateway's namespace is never granted whole, because it also holds the Helm
                // releases with their values.
                let by_name = !self.whole_namespaces || secret.namespace == account.namespace;
                grants.insert(RoleGrant {
                    namespace: secret.namespace.to_string(),
                    secret: by_name.then(|| secret.name.to_string()),
                    account: account.clone(),
                });
            }
        }

        for secret in invalid {
            errln!("warning: no Secret can be named \"{secret}\": correct the reference to it");
        }
        Ok(grants)
    }
}

fn ask_admin_port(admin: &AdminArgs) -> anyhow::Result<ReplicaGrants> {
    let document: GrantsResponse = admin.get(PATH)?;

    // With `--admin`, the gateway may not be the one in this container.
    let reads_all_secrets = admin.admin.is_none()
        && own_container::gateway_settings()
            .is_some_and(|settings| settings.secret_access == SecretAccess::All);
    Ok(ReplicaGrants {
        account: object_name(&document.account.clone().unwrap_or_default()),
        reads_all_secrets,
        document,
    })
}

/// Queries all replicas. Unresponsive ones are skipped with a warning, because all replicas read
/// the same objects.
async fn ask_replicas(cluster: &ClusterClient) -> anyhow::Result<Vec<ReplicaGrants>> {
    let replicas = cluster.replicas().await?;

    // A replica that is not ready may not have read all objects that refer to Secrets.
    if !replicas.iter().any(|replica| replica.is_ready) {
        errln!("warning: no replica is ready, so the list can be incomplete");
    }

    let replies: Vec<_> = stream::iter(&replicas)
        .map(|replica| cluster.get(replica, PATH))
        .buffered(CONCURRENT)
        .try_collect()
        .await?;

    let mut answers = Vec::new();
    for (replica, reply) in replicas.into_iter().zip(replies) {
        match reply {
            // The account comes from the pod spec, so a compromised gateway cannot name another.
            Ok(document) => answers.push(ReplicaGrants {
                account: replica.account,
                reads_all_secrets: !replica.needs_grants,
                document,
            }),
            Err(why) => errln!("warning: {} has not answered: {why}", replica.pod),
        }
    }
    if answers.is_empty() {
        bail!(
            "no replica has listed its Secrets: check their state and version with kubectl \
             portcullis status"
        );
    }
    Ok(answers)
}

impl RoleGrant {
    /// Returns a Role and its RoleBinding. `kubectl apply` replaces an object's rules and subjects,
    /// so each grant has its own objects. No valid name has a colon, so no two grants share a name.
    fn manifests(&self) -> String {
        let namespace = &self.namespace;
        let account = &self.account.name;
        let account_namespace = &self.account.namespace;

        let mut name = format!("{account_namespace}:{account}:secrets");
        let mut restriction = String::new();
        if let Some(secret) = &self.secret {
            name = format!("{name}:{secret}");
            restriction = format!(r#" resourceNames: ["{secret}"],"#);
        }

        // Valid names need no escaping, but they need quotes: YAML reads `null`, `no` or `1e3` as
        // other types.
        let metadata = format!(
            r#"metadata:
  name: "{name}"
  namespace: "{namespace}"
  labels: {{ portcullis.dev/grant: secrets }}"#
        );
        format!(
            r#"---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{metadata}
rules:
- {{ apiGroups: [""], resources: [secrets],{restriction} verbs: [get, list, watch] }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{metadata}
roleRef: {{ apiGroup: rbac.authorization.k8s.io, kind: Role, name: "{name}" }}
subjects:
- {{ kind: ServiceAccount, namespace: "{account_namespace}", name: "{account}" }}
"#
        )
    }
}

fn object_name(object: &NameJson) -> ObjectName {
    ObjectName::new(object.namespace.as_str(), object.name.as_str())
}

fn parse_account(text: &str) -> Result<ObjectName, &'static str> {
    text.split_once('/')
        .map(|(namespace, name)| ObjectName::new(namespace, name))
        .filter(is_api_name)
        .ok_or("expected NAMESPACE/NAME, such as portcullis/portcullis")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::fields::decoded;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        args: GrantsArgs,
    }

    fn secrets(names: &[&str]) -> Value {
        let parts = names.iter().map(|name| name.split_once('/').unwrap());
        parts
            .map(|(namespace, name)| json!({ "namespace": namespace, "name": name }))
            .collect()
    }

    /// Returns the namespace and the `resourceNames` of each printed Role.
    fn roles(flags: &[&str], document: Value) -> Value {
        let args = Command::parse_from([&["grants"], flags].concat()).args;
        let account = ObjectName::new("edge", "gateway");
        let grants = args
            .grants(&[ReplicaGrants {
                account,
                reads_all_secrets: false,
                document: decoded(document),
            }])
            .unwrap();

        let text: String = grants.iter().map(RoleGrant::manifests).collect();
        let objects: Vec<Value> = serde_saphyr::from_multiple(&text).unwrap();
        let roles = objects.iter().filter(|object| object["kind"] == "Role");
        roles
            .map(|role| {
                json!([
                    role["metadata"]["namespace"],
                    role["rules"][0]["resourceNames"]
                ])
            })
            .collect()
    }

    #[test]
    fn prints_all_references_on_request() {
        let answer =
            json!({ "missing": secrets(&["a/new"]), "referenced": secrets(&["a/new", "a/old"]) });
        assert_eq!(roles(&[], answer.clone()), json!([["a", ["new"]]]));
        assert_eq!(
            roles(&["--all"], answer),
            json!([["a", ["new"]], ["a", ["old"]]])
        );
    }

    #[test]
    fn prints_all_references_before_the_switch() {
        let count = |reads_all_secrets| {
            let answer = ReplicaGrants {
                account: ObjectName::new("edge", "gateway"),
                reads_all_secrets,
                document: decoded(json!({ "missing": [], "referenced": secrets(&["a/b"]) })),
            };
            Command::parse_from(["grants"])
                .args
                .grants(&[answer])
                .unwrap()
                .len()
        };
        assert_eq!([true, false].map(count), [1, 0]);
    }

    #[test]
    fn the_namespace_of_the_gateway_is_never_granted_whole() {
        let answer = json!({ "missing": secrets(&["a/one", "a/two", "edge/tls"]) });
        assert_eq!(
            roles(&["--whole-namespaces"], answer),
            json!([["a", null], ["edge", ["tls"]]])
        );
    }

    #[test]
    fn names_are_quoted_as_yaml_strings() {
        let names = [
            "a/",
            "a/*",
            "/b",
            "a/b\", \"c",
            "a\n---/b",
            "a/b:c",
            "1e3/null",
        ];
        let answer = json!({ "missing": secrets(&names) });
        assert_eq!(roles(&[], answer), json!([["1e3", ["null"]]]));
    }

    #[test]
    fn an_unknown_account_must_be_named() {
        let answers = [ReplicaGrants {
            account: object_name(&NameJson::default()),
            reads_all_secrets: false,
            document: decoded(json!({ "missing": secrets(&["a/b"]) })),
        }];
        let grants = |line: &str| Command::parse_from(line.split(' ')).args.grants(&answers);
        assert!(grants("grants").is_err());

        let named = grants("grants --service-account x/y").unwrap();
        assert_eq!(named.first().unwrap().account, ObjectName::new("x", "y"));
    }
}
