# Configuration of golangci-lint, for make check. It enables linters that find mistakes or check a rule of CONTRIBUTING.md.
version: "2"

linters:
  default: none
  enable:
    # Mistakes.
    - bidichk
    - bodyclose
    - copyloopvar
    - durationcheck
    - errcheck
    - errorlint
    - fatcontext
    - gocheckcompilerdirectives
    - govet
    - ineffassign
    - nilerr
    - nilnesserr
    - noctx
    - reassign
    - staticcheck
    - unparam
    - unused
    - wastedassign

    # Rules of CONTRIBUTING.md.
    - gochecknoinits
    - gocritic
    - godox # notes about missing work
    - gomoddirectives # no replace in go.mod
    - intrange
    - lll # long lines
    - misspell
    - modernize # the analyzers of go fix
    - nolintlint
    - predeclared
    - revive
    - sloglint
    - unconvert
    - usestdlibvars
    - usetesting

  settings:
    errcheck:
      check-type-assertions: false # a failed assertion panics, which is fine for a bug
      exclude-functions:
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - (io.Closer).Close # of files and bodies that were only read
    gocritic:
      enabled-tags: [diagnostic]
      disabled-checks:
        - commentedOutCode # takes some prose for code
        - evalOrder # Go evaluates calls in order
        - filepathJoin # paths below /proc
        - sloppyReassign
    gomoddirectives:
      replace-local: true
      replace-allow-list: [github.com/musterhq/muster] # for the module test
    govet:
      enable-all: true
      disable:
        - fieldalignment # readers need a logical order of fields
        - shadow # err in an inner block
    lll:
      line-length: 120
      tab-width: 4
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      enable-default-rules: false
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: context-keys-type
        - name: deep-exit # only main ends the process
        - name: dot-imports
        - name: error-naming
        - name: error-return
        - name: error-strings
        - name: exported
          arguments: [disableStutteringCheck, sayRepetitiveInsteadOfStutters]
        - name: package-comments
        - name: receiver-naming
        - name: redefines-builtin-id
        - name: superfluous-else
        - name: unexported-return
        - name: unreachable-code
        - name: var-declaration
        - name: waitgroup-by-value
    sloglint:
      no-mixed-args: true
      static-msg: true # details belong in attributes
      key-naming-case: snake
    staticcheck:
      checks:
        - all
        - -QF* # suggestions of style
        - -SA4016 # 4<<3 | 0 in tags of protobuf
        - -ST1000 # revive checks comments
        - -ST1020
        - -ST1021
        - -ST1022
    unparam:
      check-exported: false
    usetesting:
      os-mkdir-temp: false # t.TempDir is not readable by other users, and its path is too long for a socket

  exclusions:
    generated: strict
    warn-unused: true
    rules:
      - path: _test\.go|^examples/
        linters: [errcheck]
        source: ^\s*(for|case|defer)\b
      - path: ^examples/storefront/main\.go # the README's program, which must be short
        linters: [gocritic, noctx]
        text: exitAfterDefer|net\.Listen
      - path: _test\.go
        linters: [bodyclose, durationcheck, errorlint, gocritic, noctx, unparam, usestdlibvars] # harmless in tests

formatters:
  enable: [gci, gofmt]
  settings:
    gci:
      sections: [standard, default, prefix(github.com/musterhq/muster)]
  exclusions:
    generated: strict

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

run:
  allow-serial-runners: true # wait while another run uses the cache
  timeout: 10m
  modules-download-mode: readonly
