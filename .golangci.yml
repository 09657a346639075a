# A short list; every rule has its reason. Layering, purity and file access are in internal/test/lint, and the
# limits on lines, statements and functions in tools/density.
version: "2"
run:
  timeout: 30m # with empty caches, this includes compiling every test
linters:
  default: none
  enable:
    - errcheck        # a dropped error loses data
    - errorlint       # errors are wrapped: print with %w, ask with errors.As
    - forbidigo       # no sleeping, no printing in the core
    - gochecknoinits  # no registration behind the reader's back
    - gosec           # secrets in the code, calls that are not safe
    - govet
    - ineffassign
    - interfacebloat  # small interfaces, declared by their consumer
    - misspell
    - nolintlint      # an exception names its rule and its reason
    - revive          # file size, exported docs
    - staticcheck
    - unconvert
    - unused
  settings:
    errcheck:
      exclude-functions:
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - (io.Closer).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - (*os.File).Close
        - (net.Conn).SetDeadline # fails only on a closed connection, which the next read or write tells
        - (net.Conn).SetReadDeadline
        - (net.Conn).SetWriteDeadline
        - (*github.com/twmb/franz-go/pkg/kgo.Client).Close
    errorlint:
      comparison: false # io.EOF and errno straight from the call that gives them
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.Sleep$
          msg: wait for what you wait for; tests are held by internal/test/lint
        - pattern: ^fmt\.Print(f|ln)?$
          msg: the core logs through slog; commands write to their own stdout
        - pattern: ^kadm\.Client\.Fetch(Many)?Offsets$
          msg: the result can lack a topic without an error; use package groupoffset
    gosec:
      # Not: errors (G104, errcheck's), numbers that change their type (G115) and files' names and modes (G30x), which are a
      # broker's daily work, and what follows values through the program (G6xx, G7xx), which takes minutes.
      includes:
        - G101 # passwords, keys and tokens in the text; internal/test/lint looks at files that are no code
        - G102 # listening on all addresses
        - G103 # unsafe
        - G106 # SSH without knowing the host
        - G107 # HTTP to an address from outside
        - G108 # profiles for everyone
        - G110 # decompression without a bound
        - G111 # a whole disk over HTTP
        - G112 # HTTP clients that may take for ever
        - G114
        - G116 # text that reads otherwise than it runs
        - G204 # commands made of variables
        - G305 # archives that write outside of their folder
        - G401 # weak hashes, ciphers and keys
        - G402 # TLS that is old or does not look at certificates
        - G403
        - G404 # randomness that can be guessed
        - G405
        - G406
        - G501
        - G502
        - G503
        - G504
        - G505
        - G506
        - G507
    govet:
      enable: [nilness, unusedwrite]
    interfacebloat:
      max: 7
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      enable-all-rules: false
      rules:
        - name: exported
        - name: package-comments
        - name: file-length-limit
          arguments: [{max: 600, skipBlankLines: true, skipComments: true}]
        - name: context-as-argument
        - name: error-naming
    staticcheck:
      # ST1000 (package comments) is held by internal/test/lint; ST1003: Kafka's own names win; ST102x, QF: matters of taste.
      checks: [all, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -QF*]
  exclusions:
    generated: lax
    presets: [std-error-handling]
    rules:
      - path: _test\.go
        linters: [errcheck, errorlint, forbidigo, gosec, interfacebloat, misspell, unconvert]
      - path: _test\.go
        linters: [revive]
        text: exported|file-length-limit
      # methods that implement an interface are documented there; groups of constants and of errors by their heading
      - linters: [revive]
        text: exported method|should be of the form
      # the seam to the system: its interfaces are as wide as a file system, its errors are raw, its widths differ by system
      - path: ^internal/sys/vfs/
        linters: [errorlint, interfacebloat, unconvert]
      - path: ^internal/sys/vfs/inject\.go
        linters: [forbidigo] # a slow disk is a fault to inject
        text: time.Sleep
      # strings that lie in a request's buffer, and the system calls that write many buffers at once
      - path: ^internal/(broker/api/codec/reader|sys/vfs/os_linux)\.go
        linters: [gosec]
        text: G103
      # ids and choices, which a seed repeats in tests; what must not be guessed comes from crypto/rand
      - path: ^internal/(node/node|sys/vfs/crash|broker/coordinator|cli/bench|client/load/producer)\.go
        linters: [gosec]
        text: G404
      # names of properties, and what the protocol says of a token
      - path: ^internal/(kafka/config/keys|security/sasl/oauth)\.go
        linters: [gosec]
        text: G101
      # run the nodes that they try or measure
      - path: ^(bench/|internal/test/(process|testbed)/|internal/cli/servecmd/dev\.go)
        linters: [gosec]
        text: G204|G404
      - path: ^(cmd|internal/cli|internal/kafka/record/gen|bench)/
        linters: [forbidigo]
        text: fmt.Print
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
