# make lint. Who may import whom is not here but in test/repo, a test that needs
# no tool; depguard keeps out single packages.
version: "2"

run:
  timeout: 60m # CI runs it at idle priority, beside the end-to-end tests

linters:
  default: none
  enable:
    - depguard
    - errorlint
    - forbidigo
    - gosec
    - govet
    - ineffassign
    - modernize
    - sloglint
    - staticcheck
    - unconvert
    - unused
  settings:
    depguard:
      rules:
        everywhere:
          deny:
            - pkg: io/ioutil
              desc: io and os have it all
            - pkg: math/rand$
              desc: math/rand/v2, or crypto/rand for what must not be guessed
            - pkg: github.com/pkg/errors
              desc: errors, and fmt.Errorf with %w
            - pkg: gopkg.in/yaml
              desc: go.yaml.in/yaml
            - pkg: github.com/golang/protobuf
              desc: google.golang.org/protobuf
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.(Now|Since|Until|After|AfterFunc|Tick|NewTimer|NewTicker|Sleep)$
          msg: apply is deterministic, time is the log's
        - pattern: ^rand\.
          msg: apply is deterministic
        - pattern: ^log\.(Print|Fatal|Panic)
          msg: the logger is injected, log/slog
    gosec:
      excludes:
        # Integer conversions: what comes from outside is bounded where it is read (the
        # codec, the validator of the configuration, the admin API, flags), and what comes
        # from there is not checked once more.
        - G115
        # Files that the operator names, in the configuration or as an argument.
        - G304
    modernize:
      disable:
        # They change how code reads and not what it costs.
        - embedlit
        - errorsastype
        - reflecttypeassert
        - slicesbackward
        - slicesclip
    sloglint:
      no-mixed-args: true
      no-global: all
      key-naming-case: snake
    staticcheck:
      # Not: comments of packages (a file of a main package needs none), names,
      # receivers, the form of doc comments, types that could be left out, and
      # suggestions to rewrite what is right (QF).
      checks: [all, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -ST1023, -QF*]
  exclusions:
    generated: strict
    rules:
      # Only the deterministic core does without clocks and chance.
      - linters: [forbidigo]
        text: apply is deterministic
        path-except: ^(fsm/(crashfs/|logpb/)?[^/]+$|mqtt/(topics|session)/)
      - linters: [forbidigo]
        text: apply is deterministic
        path: _test\.go$
      # What the collector deletes has no effect on anything that is read.
      - linters: [forbidigo]
        text: apply is deterministic
        path: ^fsm/store_gc\.go$
      # These run on the machine of who develops.
      - linters: [gosec]
        path: _test\.go$|^(cmd/mqcluster/(benchmark|demo)|loadgen|internal/(localcluster|process)|test|tools)/
      # Samples, pauses, and numbers that tell one run of a node from another: nothing
      # that must not be guessed.
      - linters: [gosec]
        text: G404
        path: ^(broker|cluster/(consensus|gossip|mesh|raftlog))/
      # A look-up by bytes as a string that nothing keeps.
      - linters: [gosec]
        text: G103
        path: ^mqtt/topics/
      # Manual pages are for everybody.
      - linters: [gosec]
        text: G30[16]
        path: ^cmd/mqcluster/reference/
      # Keys that operators have, sealed as openssl sealed them once; read, never written.
      - linters: [gosec]
        text: G50[25]
        path: ^tls/pkcs8\.go$
      # The name was checked on the line before: it has no slash and is not "..".
      - linters: [gosec]
        text: G305
        path: ^fsm/store_snapshot\.go$
      # The folder of credentials is systemd's.
      - linters: [gosec]
        text: G703
        path: ^config/derived\.go$
      # The client of the admin API asks the server that its operator names, and the
      # server answers with JSON, which is called so.
      - linters: [gosec]
        text: G70[45]
        path: ^(admin|api)/
      # A test may ask for the very error.
      - linters: [errorlint]
        path: _test\.go$

formatters:
  enable:
    - gofmt

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
