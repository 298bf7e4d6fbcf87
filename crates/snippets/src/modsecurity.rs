//! Tells ModSecurity rules that only log from those that can deny requests. No rule is ever run.

/// Files in the image of ingress-nginx, which leave the engine at `DetectionOnly`.
const SHIPPED: [&str; 2] = [
    "/etc/nginx/modsecurity/modsecurity.conf",
    "/etc/nginx/owasp-modsecurity-crs/",
];
const DISRUPTIVE: [&str; 5] = ["deny", "drop", "block", "redirect", "proxy"];

/// Whether the rules certainly deny no request.
pub fn only_detects(rules: &str) -> bool {
    // ingress-nginx puts the rules in single quotes, after which directives of nginx could follow.
    if rules
        .split('\'')
        .skip(1)
        .any(|rest| rest.trim_start().starts_with(';'))
    {
        return false;
    }
    let rules = rules.to_ascii_lowercase();
    let lines: Vec<_> = rules
        .lines()
        .map(str::trim)
        .filter(|line| !line.starts_with('#'))
        .collect();
    let mut is_passive = false;
    let mut is_disruptive = false;
    for line in lines.join("\n").replace("\\\n", " ").lines() {
        let words: Vec<_> = line
            .split_whitespace()
            .map(|word| word.trim_matches('"'))
            .collect();
        // One line can have several directives.
        let hides_directive = [
            "secruleengine",
            "include",
            "secremoterules",
            "secrulescript",
        ];
        match words[..] {
            [] => {}
            ["secruleengine", "detectiononly" | "off"] => is_passive = true,
            ["include", file]
                if !file.contains("..") && SHIPPED.iter().any(|it| file.starts_with(it)) => {}
            [name, _, ..]
                if name.starts_with("sec")
                    && !words.iter().any(|it| hides_directive.contains(it)) =>
            {
                let mut actions = line.split(|it: char| !it.is_ascii_alphanumeric());
                is_disruptive |= actions.any(|action| DISRUPTIVE.contains(&action));
            }
            _ => return false,
        }
        let mut switches = line.split("ruleengine=").skip(1);
        if switches.any(|value| !value.starts_with("off") && !value.starts_with("detectiononly")) {
            return false;
        }
    }
    is_passive || !is_disruptive
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const DENY: &str = "SecRule ARGS \"@contains x\" \\\n \"id:1,deny,status:403\"";

    #[test]
    fn rules_that_only_log_are_recognized() {
        for rules in [
            "SecRuleEngine DetectionOnly\nSecAuditLog /dev/stdout\n# SecRuleEngine On",
            "SecRuleEngine Off",
            "SecRuleRemoveById 920350\nInclude /etc/nginx/owasp-modsecurity-crs/nginx-modsecurity.conf",
            "SecRule REQUEST_URI \"@beginsWith /a\" \"id:1,pass,ctl:ruleEngine=Off\"",
            &format!("SecRuleEngine DetectionOnly\n{DENY}"),
        ] {
            assert!(only_detects(rules), "{rules}");
        }
        for rules in [
            "secruleengine \"On\"",
            "SecRuleEngine DetectionOnly\nSecRuleEngine On",
            "SecAuditEngine Off SecRuleEngine On",
            "SecRuleEngine DetectionOnly\nSecAction \"id:1,pass,ctl:ruleEngine=On\"",
            "SecRuleEngine DetectionOnly\nInclude /etc/nginx/own/rules.conf",
            "Include /etc/nginx/owasp-modsecurity-crs/../own.conf",
            "SecRemoteRules key https://rules.example/",
            "SecAuditEngine Off'; deny all; modsecurity_rules '",
            "SecRule",
            DENY,
        ] {
            assert!(!only_detects(rules), "{rules}");
        }
    }

    proptest! {
        #[test]
        fn an_engine_that_is_on_is_found_after_any_text(before in "(SecRule|Include|[ #\"'\\\\\n]|\\PC){0,20}") {
            let rules = format!("{before}\nSecRuleEngine On");
            prop_assert!(!only_detects(&rules));
        }
    }
}
