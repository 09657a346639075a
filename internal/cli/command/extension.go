package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/internal/client/apply"
	"ottla.dev/ottla/internal/client/apply/manifest"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/textfile"
)

// The core build links neither the services nor their commands. The full program passes them in through Host, as the
// interfaces in this file.

// ServiceCommands are the commands that the core build lacks.
type ServiceCommands interface {
	// Commands returns the commands connect, console, registry and schema.
	Commands(h Host) []*cobra.Command
	// SQLServe returns the subcommand serve of the command sql.
	SQLServe(h Host) *cobra.Command
	// TopicTable returns the subcommand table of the command topic.
	TopicTable(h Host, c *Connection) *cobra.Command
}

// Services adds Connect and the schema registry to the command line. It is also a local.Embedder, which this
// package cannot name without linking the server into every command.
type Services interface {
	ServiceCommands
	// Demo fills a node with the data of `ottla dev demo`, calls ready, and consumes until ctx ends.
	Demo(ctx context.Context, d Demo, ready func()) error
	// Diagnose adds the problems of the connectors of a worker's group to those of the cluster, and
	// corrects the fixes for their consumer groups. It does not repeat what the nodes have reported.
	Diagnose(
		ctx context.Context, worker Endpoint, cluster []finding.Finding, reported []condition.Entry,
	) []finding.Finding
	// DiagnoseQueries returns the problems of the persistent SQL queries that the nodes have not reported.
	DiagnoseQueries(
		ctx context.Context, connect func(...kgo.Opt) (*kgo.Client, error), timeout time.Duration,
		reported []condition.Entry,
	) []finding.Finding
	Codecs
}

// RecordDecoder converts the key or the value of a record, which is not null, to JSON. It returns nil for data that
// it recognizes as neither JSON nor another format.
type RecordDecoder = func(r *kgo.Record) ([]byte, error)

// Decoding selects a RecordDecoder.
type Decoding struct {
	Format   string // "registry", "auto", "int", "float", "msgpack" or "cbor"
	Part     string // "key" or "value"
	Subject  string // selects the context of schema IDs; empty for that of the record's topic
	Registry Endpoint
}

// Codecs converts records between JSON and the wire format of a schema registry.
type Codecs interface {
	// Encoder returns a function from JSON to a registry's wire format, for the latest schema of a
	// subject, and the column types as Schema does.
	Encoder(ctx context.Context, registry Endpoint, subject string) (
		func([]byte) ([]byte, error), map[string]textfile.Type, error,
	)
	// Decoder returns a function that is not safe for concurrent use.
	Decoder(ctx context.Context, d Decoding) (RecordDecoder, error)
	// ParquetRows opens a Parquet file. next returns each row as JSON, and then io.EOF. binary names the columns whose
	// bytes become base64.
	ParquetRows(file io.ReaderAt, size int64) (next func() ([]byte, error), binary []string, err error)
	// Filter parses the filter of consume.
	Filter(ctx context.Context, f Filtering) (RecordFilter, error)
}

// CheckEmbedding returns an error if a node's properties enable a service that the binary lacks.
func (h Host) CheckEmbedding(s *config.Config) error {
	for _, key := range []config.BoolKey{
		config.OttlaServicesEnable, config.OttlaConnectEnable, config.OttlaRegistryEnable, config.OttlaRESTEnable,
	} {
		if s.Bool(key) && h.Services == nil {
			return CoreBuildError(string(key))
		}
	}
	if s.String(config.OttlaConsoleEnable) == "true" && h.Services == nil {
		return CoreBuildError(string(config.OttlaConsoleEnable))
	}
	if s.Bool(config.OttlaSQLEnable) && h.Services == nil {
		return errors.New("ottla.sql.enable: this binary was built without SQL (-tags core); use the full build")
	}
	if s.String(config.OttlaSQLListener) != "" && h.Services == nil {
		return errors.New("ottla.sql.listener: this binary was built without SQL (-tags core); use the full build")
	}
	for _, key := range []config.StringKey{config.OttlaIcebergListener, config.OttlaIcebergWarehouse} {
		if s.String(key) != "" && h.Services == nil {
			return fmt.Errorf("%s: this binary was built without Iceberg (-tags core); use the full build", key)
		}
	}
	return nil
}

// CoreBuildError returns the error for a command or property that needs a service which the core build lacks.
func CoreBuildError(what string) error {
	if strings.Contains(what, "console") {
		return fmt.Errorf("%s: this binary was built without the web console (-tags core); use the full build", what)
	}
	return fmt.Errorf(
		"%s: this binary was built without Connect and the schema registry (-tags core); use the full build", what)
}

// ApplyServices are the methods of the full build's Services that `ottla apply` and `ottla export` use.
type ApplyServices interface {
	// AddServices gives a cluster its registry, Connect and SQL. None of them connects before it is used.
	AddServices(cluster *apply.Cluster, endpoints ApplyEndpoints)
	// ParseView is manifest.Sources.ParseView.
	ParseView(statement string) (manifest.View, error)
}

// ApplyEndpoints says how to reach the services of a cluster.
type ApplyEndpoints struct {
	Registry Endpoint
	Connect  Endpoint
	Client   func(...kgo.Opt) (*kgo.Client, error)
	Warn     func(text string)
}

// Filtering describes a RecordFilter.
type Filtering struct {
	Filter string
	// KeyFormat and ValueFormat are "json", "hex", or "" to detect the format.
	KeyFormat, ValueFormat string
	Registry               Endpoint
}

// RecordFilter is the filter of consume --where. It is not safe for concurrent use.
type RecordFilter interface {
	// Match returns an error for a record that may or may not match.
	Match(r *kgo.Record) (bool, error)
	// Missing returns the fields that the filter names and that no record had.
	Missing() []string
	// String returns how the filter was understood.
	String() string
}

// Schema reads a schema file. It returns a function that decodes a key or value to JSON, a function
// that encodes JSON to a key or value, and the column types of the top-level fields (nil if the
// schema is an array).
type Schema func(spec string, read func(path string) ([]byte, error)) (
	toJSON, fromJSON func([]byte) ([]byte, error), fields map[string]textfile.Type, err error,
)

// Demo describes the node of `ottla dev demo`. The addresses have the form host:port.
type Demo struct {
	Broker, Console, Connect, Registry string
	Export                             string // a directory that connectors may write to

	Controller, Postgres, Iceberg, REST string
}
