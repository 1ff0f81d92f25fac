//! Config providers in the broker's file, in dynamic options, and in the files of the tools and the console.

use super::*;

const FILE_PROVIDER: &str = "config.providers=file\nconfig.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider";
const JAAS: &str = "listener.name.external.plain.sasl.jaas.config";
const PLACEHOLDER: &str = "${file:{dir}/secrets/users:admin}";

/// A node whose first port needs a login, and whose second is open.
fn site(providers: &str) -> Site {
    let site = Site::new();
    site.shell("mkdir secrets; echo admin=rotated-secret >secrets/users; echo a=hunter2,z9 | tee outside >>secrets/users");
    let listeners = "listeners=EXTERNAL://127.0.0.1:{1},PLAINTEXT://127.0.0.1:{2}\nsasl.enabled.mechanisms=PLAIN\n\
                     listener.security.protocol.map=PLAINTEXT:PLAINTEXT,EXTERNAL:SASL_PLAINTEXT";
    site.write("own", &format!("{listeners}\nlog.dirs=data\n{JAAS}={PLAIN} user_admin=admin-secret;\n{providers}"));
    site
}

fn alter(site: &Site, options: &str) -> Result<String, String> {
    site.write("change", options);
    site.tool("configs --alter --broker 1 --add-config-file change", "{2}", "")
}

fn admin(password: &str) -> String {
    login("SASL_PLAINTEXT", "PLAIN", password)
}

#[test]
fn a_dynamic_change_cannot_declare_a_provider_or_store_its_placeholder() {
    let site = site("");
    let _node = site.start("own", "");
    let entry = format!("{JAAS}={PLAIN} user_admin=\"{PLACEHOLDER}\";");
    let error = alter(&site, &format!("{FILE_PROVIDER}\n{entry}")).unwrap_err();
    assert!(error.contains("only the static configuration can declare one"), "{error}");
    assert!(alter(&site, &entry).unwrap_err().contains("a placeholder of the config provider `file` is unresolved"));
    site.create(&admin("admin-secret")).unwrap();
}

#[test]
fn a_dynamic_option_is_resolved_within_the_static_limits_and_never_shown() {
    let site = site(&format!("{FILE_PROVIDER}\nconfig.providers.file.param.allowed.paths={{dir}}/secrets"));
    let node = site.start("own", "");
    assert!(alter(&site, &format!("{JAAS}=${{file:{{dir}}/outside:a}}")).unwrap_err().contains("not a file under allowed.paths"));
    let secret = "${file:{dir}/secrets/users:a}";
    let attempts = [JAAS, "sasl.enabled.mechanisms", "listener.name.external.sasl.enabled.mechanisms", "log.retention.ms"];
    let mut shown: String = attempts.iter().map(|name| alter(&site, &format!("{name}={secret}")).unwrap_err()).collect();
    alter(&site, &format!("{JAAS}={PLAIN} user_admin=\"{PLACEHOLDER}\";")).unwrap();
    site.create(&admin("rotated-secret")).unwrap();
    site.create(&admin("admin-secret")).unwrap_err();
    shown += &(site.tool("configs --describe --all --broker 1", "{2}", "").unwrap() + &node.log());
    assert!(!shown.contains("hunter2") && !shown.contains("rotated-secret"), "{shown}");

    drop(node);
    let node = site.start("own", "");
    site.create(&admin("rotated-secret")).unwrap();
    drop(node);
    site.shell("sed -i /^config.providers/d own");
    assert!(site.refusal("own", "").contains("a placeholder of the config provider `file` is unresolved"));
}

#[test]
fn the_files_of_the_broker_the_tools_and_the_console_are_resolved() {
    let entry = format!("{PLAIN} username=admin password=\"{PLACEHOLDER}\" user_admin=\"{PLACEHOLDER}\";");
    let site = site(&format!("{FILE_PROVIDER}\n{JAAS}={entry}"));
    let _node = site.start("own", "");
    let client = format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={entry}");
    for words in ["topics --list", "cluster status"] {
        site.tool(words, "{1}", &format!("{FILE_PROVIDER}\n{client}")).unwrap();
        assert!(site.tool(words, "{1}", &client).unwrap_err().contains("sasl.jaas.config: a placeholder"));
    }
    if cfg!(feature = "console") {
        site.shell("echo password=store-secret >secrets/store");
        let console = "console.ssl.keystore.location=node.p12\nconsole.ssl.keystore.password=${file:secrets/store:password}";
        let check = |properties: &str| {
            site.write("console", properties);
            site.run("server --check own --console-config console", "")
        };
        check(&format!("{FILE_PROVIDER}\n{console}")).unwrap();
        assert!(check(console).unwrap_err().contains("console.ssl.keystore.password: a placeholder"));
    }
}

#[test]
fn a_placeholder_is_not_a_scram_password() {
    let site = Site::new();
    let format = "storage format --cluster-id c2VjdXJlZC1pbnN0YWxsMQ --config image --add-scram SCRAM-SHA-256=[name=a,password=${env:A}]";
    assert!(site.run(format, "").unwrap_err().contains("placeholder"));
    let _node = site.start("image", "");
    let error = site.tool("configs --alter --user a --add-config SCRAM-SHA-256=[password=${env:A}]", "{1}", "").unwrap_err();
    assert!(error.contains("placeholder"), "{error}");
}

#[test]
fn a_kerberos_error_does_not_quote_part_of_a_resolved_value() {
    let site = site(FILE_PROVIDER);
    site.write("secrets/entry", "option=hunter2=x\nprincipal=hunter2\" debug=\"true");
    let node = site.start("own", "");
    let change = "listener.name.external.sasl.enabled.mechanisms=GSSAPI\n\
                  listener.name.external.gssapi.sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required";
    for options in ["${file:secrets/entry:option}", "useKeyTab=true keyTab=missing principal=\"${file:secrets/entry:principal}\""] {
        let shown = alter(&site, &format!("{change} {options};")).unwrap_err() + &node.log();
        assert!(shown.contains("the reason is withheld") && !shown.contains("hunter2"), "{shown}");
    }
}
