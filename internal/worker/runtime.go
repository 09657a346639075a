package worker

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/security/cert"
	"ottla.dev/ottla/internal/sys/retry"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/worker/spec"
	"ottla.dev/ottla/internal/worker/store"
	"ottla.dev/ottla/internal/worker/task"
)

// runtime has the parts that a Worker and the foreground Run both need to run connectors: the worker's settings, its
// offsets topic, and the rules by which each Kafka client gets its brokers and credentials.
//
// These rules protect the worker's login. If a connector sets producer.override.bootstrap.servers to its author's own
// server, for example, its producer must not send the worker's password there; see connection.
type runtime struct {
	cfg       Config
	settings  *settings
	log       *slog.Logger
	levels    *levels
	options   []kgo.Opt // for the worker's own clients
	offsets   *store.Offsets
	idleSinks sharedPool
	// witnesses is the topic with the last known ends of the offsets topics; see witness.go. A Worker uses its status
	// topic, and Run a separate topic. It may be nil.
	witnesses *store.Statuses
}

// openRuntime checks the worker's properties and opens its offsets topic. inGroup is false for Run.
func openRuntime(ctx context.Context, cfg Config, inGroup bool) (_ *runtime, err error) {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	cfg.Version = cmp.Or(cfg.Version, "unknown")
	cfg.WorkerID = cmp.Or(cfg.WorkerID, "localhost")
	rt := &runtime{cfg: cfg, levels: &levels{}}
	rt.idleSinks = sharedPool{schedule: retry.NewSchedule(), entries: map[sharedKey]*sharedEntry{}}
	if rt.settings, err = parseSettings(cfg, cfg.Log); err != nil {
		return nil, err
	}
	rt.log = rt.logger(spec.Redactor(rt.settings.secrets))
	id := cmp.Or(rt.settings.String("client.id"), "connect-"+rt.settings.String("group.id"))
	if rt.options, err = rt.connection(nil, "", nil, id); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalidProperties, err)
	}
	if rt.offsets, err = store.OpenOffsets(ctx, rt.options, rt.ownTopic("offset", inGroup), nil); err != nil {
		return nil, err
	}
	return rt, nil
}

// ownTopic describes an internal topic that is opened at the start. A group writes its configs in transactions.
func (rt *runtime) ownTopic(kind string, inGroup bool) store.Topic {
	t := rt.settings.topic(kind)
	t.Transactional = inGroup
	// A worker writes statuses only after it has opened its other topics. So if the status topic has records and this
	// topic is missing, it has been deleted.
	if inGroup && kind != "status" {
		t.Witness = rt.settings.topic("status").Name
	}
	t.Log = rt.log
	t.Waiting = rt.cfg.Waiting
	return t
}

func clientKinds() []string { return []string{"producer", "consumer", "admin"} }

func isSecurity(name string) bool {
	return name == "security.protocol" || strings.HasPrefix(name, "ssl.") || strings.HasPrefix(name, "sasl.")
}

// connection returns the options with which a client connects. In rising precedence, they come from the worker's
// properties, the worker's properties with the prefix of the client's kind, and a connector's overrides.
//
// The worker's credentials go only where the worker's properties send them. A client for another cluster inherits no
// properties. A client that overrides any sasl.* property inherits only sasl.mechanism from the SASL settings.
//
// kind is "producer", "consumer" or "admin", or "" for the worker's own clients, for which p is nil.
func (rt *runtime) connection(
	p *prepared, kind string, overrides map[string]string, clientID string,
) ([]kgo.Opt, error) {
	props := rt.connectionProperties(kind)

	servers := client.Servers(overrides["bootstrap.servers"])
	// The dialer for a connector's owner (see Owners) logs in with the node's credentials at any address. So with
	// owners, a client that names any brokers counts as a client of another cluster.
	actsAsOwner := rt.cfg.Owners != nil && kind != ""
	sameServers := slices.Equal(servers, client.Servers(props["bootstrap.servers"]))
	otherCluster := len(servers) > 0 && (actsAsOwner || !sameServers)
	last := rt.cfg.ClientOptions
	if actsAsOwner && !otherCluster {
		var err error
		if last, err = rt.ownerOptions(p.owner, overrides); err != nil {
			return nil, err
		}
	}

	// Remove the properties that the client must not inherit. Otherwise a connector could point bootstrap.servers or a
	// token endpoint at its author's server and receive the worker's password.
	ownSASL := len(spec.WithPrefix(overrides, "sasl.")) > 0
	maps.DeleteFunc(props, func(name, _ string) bool {
		_, overridden := overrides[name]
		replaced := overridden && name != "bootstrap.servers"
		workerSASL := strings.HasPrefix(name, "sasl.") && name != "sasl.mechanism"
		return otherCluster || replaced || ownSASL && workerSASL
	})
	if len(servers) == 0 {
		servers = client.Servers(props["bootstrap.servers"])
	}

	// The trusted paths are collected before the overrides are merged, so that a keystore named by a
	// connector is subject to Access.
	files := guardedFS{
		FS: vfs.OS(), access: rt.cfg.Access, trusted: slices.Collect(maps.Values(props)),
		ownLogin: !otherCluster && !ownSASL,
	}
	maps.Copy(props, overrides)
	opts, err := client.Options(props, files)
	if err != nil {
		return nil, err
	}
	clientID = cmp.Or(overrides["client.id"], rt.settings.props[kind+".client.id"], clientID)
	opts = append(opts,
		kgo.SeedBrokers(servers...),
		kgo.MetadataMinAge(100*time.Millisecond), // finds a new topic or leader quickly
		kgo.DisableClientMetrics(),
		kgo.ClientID(fmt.Sprintf("%.250s", clientID)), // kgo rejects an ID of more than 256 bytes
	)
	if otherCluster {
		if last, err = rt.anonymousGuard(p, props, files); err != nil {
			return nil, err
		}
	}
	return append(opts, last...), nil
}

// connectionProperties returns the worker's bootstrap servers and security properties for a kind of client.
func (rt *runtime) connectionProperties(kind string) map[string]string {
	props := map[string]string{"bootstrap.servers": rt.settings.String("bootstrap.servers")}
	for _, from := range []map[string]string{rt.settings.props, rt.settings.WithPrefix(kind + ".")} {
		for name, value := range from {
			if isSecurity(name) || name == "bootstrap.servers" {
				props[name] = value
			}
		}
	}
	return props
}

// client describes a Kafka client of a connector.
func (rt *runtime) client(p *prepared, kind string, taskID int) (c task.Client, err error) {
	overrides := p.Common.WithPrefix(kind + ".override.")
	props := map[string]string{}
	if kind == "consumer" {
		maps.Copy(props, p.Connector.ConsumerDefaults)
	}
	maps.Copy(props, rt.settings.WithPrefix(kind+"."))
	maps.Copy(props, overrides)
	c.Config, _ = task.ClientDef(kind).Parse(props) // the worker's properties and the overrides were checked earlier
	id := fmt.Sprintf("connector-%s-%s-%d", strings.Replace(kind, "admin", "adminclient", 1), p.name, max(taskID, 0))
	if c.Options, err = rt.connection(p, kind, overrides, id); err != nil {
		return c, connect.Problem{Property: kind + ".override.security.protocol", Message: err.Error()}
	}
	return c, nil
}

// sourceOffsets returns the offsets of a source, and a function that releases them. A source has a
// topic of its own if it names one, or if its transactions go to another cluster.
//
// In the second case the topic must be on that cluster, because offsets are written in the
// transaction of the records.
func (rt *runtime) sourceOffsets(ctx context.Context, p *prepared) (_ *store.Offsets, release func(), _ error) {
	t := rt.settings.topic("offset")
	name := cmp.Or(p.Common.String("offsets.storage.topic"), t.Name)
	if name == t.Name && (!rt.writesToOtherCluster(p) || !rt.settings.exactlyOnce()) {
		return rt.offsets, func() {}, nil
	}

	producer, err := rt.client(p, "producer", store.NoTask)
	if err != nil {
		return nil, nil, err
	}
	t.Name = name
	t.Log = rt.log
	offsets, err := store.OpenOffsets(ctx, producer.Options, t, rt.offsets)
	if err != nil {
		return nil, nil, err
	}
	return offsets, offsets.Close, nil
}

// writesToOtherCluster reports whether a source's producer has other bootstrap servers than the worker.
func (rt *runtime) writesToOtherCluster(p *prepared) bool {
	servers := client.Servers(p.Common.Original()["producer.override.bootstrap.servers"])
	if len(servers) == 0 {
		servers = client.Servers(rt.settings.props["producer.bootstrap.servers"])
	}
	return len(servers) > 0 && !slices.Equal(servers, client.Servers(rt.settings.String("bootstrap.servers")))
}

// prefersTransactions reports whether a source tries transactions although the worker does not demand them. It does not
// if a transaction would override a setting of its producer, or would move its offsets to another cluster.
func (rt *runtime) prefersTransactions(p *prepared, producer connect.Config) bool {
	class := p.Connector
	if !class.PrefersTransactions || class.ExactlyOnce == nil ||
		rt.settings.String("exactly.once.source.support") != "auto" {
		return false
	}
	acks := producer.String("acks")
	fitsProducer := acks != "0" && acks != "1" && producer.Bool("enable.idempotence") &&
		!producer.Bool("partitioner.ignore.keys")
	return fitsProducer && !rt.writesToOtherCluster(p) && class.ExactlyOnce(p.Config)
}

// transactionalID returns the same ID as Kafka Connect uses, so that a task fences its predecessor on a Java worker.
func (rt *runtime) transactionalID(connector string, taskID int) string {
	return fmt.Sprintf("%s-%s-%d", rt.settings.String("group.id"), connector, taskID)
}

// fence fences the transactional producers of a source's tasks 0 to tasks-1, by initializing a
// producer with each of their IDs. That also aborts their open transactions.
func (rt *runtime) fence(ctx context.Context, p *prepared, tasks int) error {
	for i := range tasks {
		c, err := rt.client(p, "producer", i)
		if err != nil {
			return err
		}
		producer, err := c.Open(kgo.TransactionalID(rt.transactionalID(p.name, i)), kgo.WithContext(ctx))
		if err != nil {
			return err
		}
		err = store.InitProducer(ctx, producer)
		producer.Close()
		if err != nil {
			id := rt.transactionalID(p.name, i)
			return fmt.Errorf("cannot fence transactional ID %s: %w", id, store.Use{TransactionalID: id}.Explain(err))
		}
	}
	return nil
}

// host implements connect.Host.
type host struct {
	Access
	rt       *runtime
	prepared *prepared
	meter    *task.Meter // nil during validation
}

// KafkaOptions uses the connector's producer overrides only when both they and properties are meant
// for the worker's cluster, so that credentials for one cluster never go to another.
func (h host) KafkaOptions(properties map[string]string) ([]kgo.Opt, error) {
	overrides := map[string]string{}
	if properties["bootstrap.servers"] == "" &&
		h.prepared.Common.Original()["producer.override.bootstrap.servers"] == "" {
		overrides = h.prepared.Common.WithPrefix("producer.override.")
	}
	maps.Copy(overrides, properties)
	return h.rt.connection(h.prepared, "producer", overrides, "connector-"+h.prepared.name)
}

// TLSStore loads the files of ssl.* properties, for a server other than Kafka. It may read the same files as the
// connector's Kafka clients; see Access.Truststores.
func (h host) TLSStore(ssl map[string]string) (*cert.Store, error) {
	// For compatibility, a worker whose only broker is localhost:9092 passes on its own ssl.* properties. Released
	// versions do so, and configs may rely on it.
	props := h.rt.connectionProperties("producer")
	isLocal := slices.Equal(client.Servers(props["bootstrap.servers"]), []string{"localhost:9092"})
	inherits := isLocal && h.rt.cfg.Owners == nil
	maps.DeleteFunc(props, func(name, _ string) bool {
		_, overridden := ssl[name]
		return overridden || !inherits
	})
	files := guardedFS{FS: vfs.OS(), access: h.Access, trusted: slices.Collect(maps.Values(props))}

	maps.Copy(props, ssl)
	return client.TLSStore(props, files)
}

func (h host) Report(p connect.Progress) { h.ReportFindings(p, nil) }

// ReportFindings is Report for a built-in connector whose warnings the health checks need as data.
func (h host) ReportFindings(p connect.Progress, found []finding.Finding) {
	if h.meter != nil {
		h.meter.Report(p, found...)
	}
}
