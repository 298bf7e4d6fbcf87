# Some versions are chosen on purpose, and are not listed here: the compiler in the Containerfile, which is the oldest
# supported one, and the programs in bench/pingora and e2e, on which published results depend.
version: 2
updates:
  - package-ecosystem: cargo
    # The load generator reuses the workspace's build of AWS-LC, so both lock files change together.
    directories: [/, /bench/loadgen]
    schedule: { interval: weekly }
    cooldown: { default-days: 7 }
    # Indirect dependencies are part of the binary too.
    allow:
      - dependency-type: all
    groups:
      crates:
        update-types: [minor, patch]
    # Cargo.toml gives the reasons.
    ignore:
      - dependency-name: idna_adapter
        versions: [">= 1.1"]
      - dependency-name: jsonwebtoken
        versions: [">= 10.4"]

  - package-ecosystem: github-actions
    directory: /
    schedule: { interval: monthly }
    cooldown: { default-days: 7 }
    groups:
      actions:
        patterns: ["*"]

  - package-ecosystem: gomod
    directories: [/bench/distance, /bench/instructions, /bench/soak, /tests/clients/go]
    schedule: { interval: monthly }
    cooldown: { default-days: 7 }
    groups:
      go:
        patterns: ["*"]

  - package-ecosystem: npm
    directories: [/e2e/grpcweb, /tests/page]
    schedule: { interval: monthly }
    cooldown: { default-days: 7 }
    groups:
      javascript:
        patterns: ["*"]

  - package-ecosystem: pip
    directory: /tests/clients/python
    schedule: { interval: monthly }
    cooldown: { default-days: 7 }
    groups:
      python:
        patterns: ["*"]
