package lint_test

import (
	"fmt"
	"go/ast"
	"go/constant"
	"go/token"
	"strconv"
	"strings"
	"testing"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
)

// constants evaluates the integer constants of the module from its source, since most limits are not exported.
type constants struct {
	t    *testing.T
	pkgs []sourcePackage
}

// of returns a constant such as "sys/intake.Ratio". The directory may be any suffix that only one constant has.
func (c constants) of(name string) int64 {
	dir, name, _ := strings.Cut(name, ".")
	var found []int64
	for _, p := range c.pkgs {
		if !strings.HasSuffix("/"+p.dir, "/"+dir) {
			continue
		}
		for _, f := range p.files {
			ast.Inspect(f, func(n ast.Node) bool {
				if spec, ok := n.(*ast.ValueSpec); ok && spec.Names[0].Name == name && len(spec.Values) > 0 {
					found = append(found, c.evaluate(p.dir, spec.Values[0]))
				}
				return true
			})
		}
	}
	if len(found) != 1 {
		c.t.Fatalf("%s has %d constants named %s", dir, len(found), name)
	}
	return found[0]
}

func (c constants) evaluate(dir string, e ast.Expr) int64 {
	switch e := e.(type) {
	case *ast.BasicLit:
		n, _ := constant.Int64Val(constant.MakeFromLiteral(e.Value, e.Kind, 0))
		return n
	case *ast.Ident:
		return c.of(dir + "." + e.Name)
	case *ast.SelectorExpr:
		if unit, ok := map[string]time.Duration{"Second": time.Second, "Minute": time.Minute}[e.Sel.Name]; ok {
			return int64(unit)
		}
		return c.of(fmt.Sprint(e.X, ".", e.Sel.Name))
	case *ast.BinaryExpr:
		x := c.evaluate(dir, e.X)
		y := c.evaluate(dir, e.Y)
		switch e.Op {
		case token.SHL:
			return x << y
		case token.MUL:
			return x * y
		case token.SUB:
			return x - y
		}
	}
	c.t.Fatalf("cannot evaluate a constant of %s", dir)
	return 0
}

func grouped(n int64) string {
	if n < 1000 {
		return strconv.FormatInt(n, 10)
	}
	return fmt.Sprintf("%s,%03d", grouped(n/1000), n%1000)
}

func inBytes(n int64) string {
	unit := "bytes"
	for _, larger := range []string{"KiB", "MiB", "GiB"} {
		if n%1024 == 0 {
			n /= 1024
			unit = larger
		}
	}
	return grouped(n) + " " + unit
}

// limitsInTheCode returns the limits by the first two columns of the manual's table.
func limitsInTheCode(c constants, defaults *config.Config) map[string]string {
	count := func(name string) string { return grouped(c.of(name)) }
	size := func(name string) string { return inBytes(c.of(name)) }
	levels := func(name string) string { return count(name) + " levels" }
	seconds := func(name string) string { return grouped(c.of(name)/int64(time.Second)) + " s" }
	property := func(key config.IntKey) string { return inBytes(int64(defaults.Int(key))) }
	proportional := func(name string) string { return size(name) + ", or " + count("intake.Ratio") + " times its size" }
	registryBody := c.of("registry.requestFactor") * c.of("registry.defaultMaxBytes")
	batch := inBytes(defaults.Long(config.OttlaDecompressionBaseBytes)) + ", or " +
		grouped(int64(defaults.Int(config.OttlaDecompressionMaxRatio))) + " times its size"
	parameters := size("pgvalue.freeGrowth") + ", or " + count("pgvalue.maxGrowth") + " times their size"
	const unlimited = config.Memory(0)
	largeMessage := "Time to send a message of more than " + size("pgwire.flushSize")
	const rareRequest = "A Fetch of the metadata log, or a request of an API that the listener does not offer"
	return map[string]string{
		"Kafka | A request":                            property(config.SocketRequestMaxBytes),
		"Kafka | A request before SASL authentication": property(config.SASLServerMaxReceiveSize),
		"Kafka | ApiVersions before authentication":    size("api.maxEarlyVersions"),
		"Kafka | SaslHandshake before authentication":  size("api.maxHandshake"),
		"Kafka | " + rareRequest:                       size("api.maxSmall"),
		"Kafka | Elements of one array":                count("api/codec.MaxElements"),

		"Kafka | Memory of a decoded request other than Produce": inBytes(unlimited.Decoded(defaults)),
		"Kafka | A zstd batch of level 20 to 22, decompressed":   property(config.OttlaDecompressionZstdBufferBytes),

		"Kafka | A record batch as sent":       property(config.MessageMaxBytes),
		"Kafka | A record batch, decompressed": batch,
		"Kafka | A record, decompressed":       property(config.MaxDecompressedMessageBytes),
		"Kafka | Time without a request":       grouped(defaults.Long(config.ConnectionsMaxIdleMs)/1000) + " s",

		"HTTP | Connections": count("listener.MaxConnections"),
		"HTTP | Headers":     size("listener.MaxHeaderBytes"),
		"HTTP | Time for the TLS handshake and the headers": seconds("listener.headerTimeout"),
		"HTTP | Time to send a request":                     seconds("listener.RequestTimeout"),
		"HTTP | Time between requests":                      seconds("listener.idleTimeout"),
		"HTTP | Nesting of JSON in a body or a form":        levels("intake.MaxDepth"),

		"HTTP | Time for a response, except a stream, an export or a purge": seconds("listener.responseTimeout"),

		"Services | Bytes of the requests in progress":         size("intake.receivedBudget"),
		"Services | Memory of the requests in progress":        size("intake.decodedBudget"),
		"Services | Time that a request waits for that memory": seconds("intake.maxWait"),

		"Console | A form":              size("web.maxFormBytes"),
		"Console | Memory of a request": proportional("web.formMemory"),
		"Connect | A body":              size("worker.maxBody"),
		"Connect | Memory of a request": size("worker.bodyMemory"),

		"Connect | Transforms, predicates or topic groups of a connector": count("spec.maxAliases"),

		"Registry | A body":                                     inBytes(registryBody),
		"Registry | Memory of a request":                        inBytes(c.of("intake.Ratio") * registryBody),
		"Registry | Nesting in a schema's text":                 levels("schema/format.MaxDepth"),
		"Registry | The full names in an Avro schema, together": size("schema/format.maxAvroNameBytes"),
		"Registry | Memory of a pattern in a JSON Schema":       size("schema/format.maxPatternMemory"),

		"REST proxy | A body, or a record of a v3 stream":   size("restproxy.DefaultMaxRequestBytes"),
		"REST proxy | Records in a v2 request":              count("restproxy.maxRecords"),
		"REST proxy | The wait for the brokers":             seconds("restproxy.DefaultRequestTimeout"),
		"REST proxy | Callers with a Kafka client":          count("restproxy.DefaultMaxCallers"),
		"REST proxy | Consumers":                            count("restproxy.DefaultMaxConsumers"),
		"REST proxy | The buffer of a consumer":             "About " + size("restproxy/consumer.bufferBytes"),
		"REST proxy | Consumers of one caller: half of all": grouped(c.of("restproxy.DefaultMaxConsumers") / 2),
		"REST proxy | A consumer without requests":          seconds("restproxy.DefaultConsumerIdleTime"),
		"REST proxy | The wait of a poll":                   seconds("restproxy.maxPollWait"),
		"REST proxy | The records of a poll":                "About " + size("restproxy.maxPollBytes"),
		"REST proxy | A consumed batch, decompressed":       size("restproxy/consumer.maxBatchBytes"),

		"Catalog | A body":                                          size("iceberg/catalog.maxBodyBytes"),
		"Catalog | A form for a token":                              size("iceberg/catalog.maxFormBytes"),
		"Catalog | Memory of a request":                             proportional("iceberg/catalog.bodyMemory"),
		"Catalog | The dotted names of a schema's fields, together": size("internal/iceberg.maxNameBytes"),

		"Catalog | Schemas, partition specs and sort orders that a commit adds, together": count(
			"iceberg/catalog.maxDefinitionsPerCommit"),

		"PostgreSQL | Connections that have logged in":        count("pgwire.DefaultMaxConnections"),
		"PostgreSQL | Further connections":                    count("pgwire.spareSockets"),
		"PostgreSQL | Time for a login":                       seconds("pgwire.loginTimeout"),
		"PostgreSQL | A message before the login":             size("pgwire.maxLoginMessage"),
		"PostgreSQL | A password or token":                    size("pgwire.maxSecretMessage"),
		"PostgreSQL | A message":                              size("pgwire.maxMessage"),
		"PostgreSQL | The parameters of a statement, decoded": parameters,
		"PostgreSQL | Memory of all statements and queries":   "Up to " + size("pgwire.DefaultMemory"),

		"PostgreSQL | " + largeMessage: seconds("listener.RequestTimeout"),

		"Webhook | Connections":          count("listener.MaxConnections"),
		"Webhook | Requests in progress": count("webhook.defaultMaxRequests"),
		"Webhook | A body":               size("webhook.defaultMaxBody"),

		"Webhook | Time to send a request, with its headers":              seconds("webhook.defaultReadTimeout"),
		"Webhook | Memory of a request, before transforms and converters": proportional("webhook.bodyMemory"),

		"SQL | A query":                       size("syntax.MaxLength"),
		"SQL | Nesting of a query":            levels("syntax.MaxDepth"),
		"SQL | Parameters":                    count("syntax.MaxParams"),
		"SQL | Steps of a plan":               count("internal/sql.maxNodes"),
		"SQL | Terms of a plan's expressions": count("internal/sql.maxExprSize"),
		"`ottla apply` | A file":              size("cli.maxManifestBytes"),

		"SQL | Words, values and symbols of a query":        count("syntax.MaxTokens"),
		"`ottla apply` | Keys and list items of a document": count("apply/manifest.maxEntries"),
		"`ottla apply` | The aliases of a file, expanded":   size("apply/manifest.maxAliasBytes"),
	}
}

func TestTheManualsTableHasTheLimitsOfTheCode(t *testing.T) {
	t.Chdir(root)
	_, pkgs := sources(t)
	defaults, _, err := config.Load(config.Default())
	if err != nil {
		t.Fatal(err)
	}
	want := limitsInTheCode(constants{t, pkgs}, defaults)
	var listener string // each listener has its own section
	for line := range strings.Lines(read(t, "docs/users/limits.md")) {
		if heading, ok := strings.CutPrefix(line, "## "); ok {
			listener = strings.TrimSpace(heading)
		}
		cells := strings.Split(strings.TrimPrefix(line, "| "), " |")
		if !strings.HasPrefix(line, "| ") || cells[0] == "Subject" {
			continue
		}
		subject := listener + " | " + cells[0]
		if got := strings.TrimSpace(cells[1]); got != want[subject] {
			t.Errorf("%s: the manual has %q, and the code %q", subject, got, want[subject])
		}
		delete(want, subject)
	}
	for subject := range want {
		t.Errorf("the manual lacks the row %s", subject)
	}
}
