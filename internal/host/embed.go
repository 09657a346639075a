package host

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"syscall"

	"ottla.dev/ottla/connect"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/data/decode"
	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/host/workcheck"
	"ottla.dev/ottla/internal/kafka/condition"
	"ottla.dev/ottla/internal/kafka/config"
)

// embedded are the services inside a node. It does not change after Embed.
type embedded struct {
	servers   []*Server
	listeners []condition.Part // those that are not at their default address; the node probes the bound ones
	missing   []condition.Part // the offered services that could not be set up
	console   *nodeConsole     // nil until the servers have started
	watcher   *workcheck.Watcher
}

// Program has the parts of the services that the running program chooses.
type Program struct {
	// Plugins returns the connectors, converters and transforms. It is called only when a worker opens.
	Plugins func() connect.Plugins
	// Registry returns the schemas for a SQL runner that reaches its registry over the network. clientFile names
	// client properties with TLS settings and a login. Both url and clientFile may be "".
	Registry func(ctx context.Context, url, clientFile string) decode.Registry
}

// Embed sets up the services that a node's properties enable. They are ordinary clients of the node.
func (p Program) Embed(ctx context.Context, n local.Node) (local.Embedded, error) {
	return embed(ctx, n, p.table())
}

func embed(ctx context.Context, n local.Node, table []service) (local.Embedded, error) {
	if err := checkSQLSwitch(n.Settings); err != nil {
		return nil, err
	}
	var running embedded
	files := protectedFiles(n)
	owners := ownersOf(n)
	serveSQLStates(n)
	for _, row := range table {
		how := row.mode(n.Settings)
		if how == modeOff {
			continue
		}
		l := Launch{
			Protected:  files,
			Log:        n.Log.With("service", row.name),
			embedded:   true,
			metrics:    n.Metrics,
			registry:   nodeRegistry(n.Settings, running.find("registry")),
			schemas:    running.find("registry"),
			catalog:    running.find(catalogName),
			OpenBucket: n.OpenBucket,
			node:       &n,
			owners:     owners,
		}
		err := running.add(ctx, row, how, l)
		switch {
		case err == nil:
		case how == modeRequired:
			return nil, errors.Join(fmt.Errorf("%s: %w", row.title, err), running.Close(ctx))
		case isListenError(err) && row.hasOwnAddress(n.Settings):
			return nil, errors.Join(fmt.Errorf("%s: %w", row.name, err), running.Close(ctx))
		case row.isUnasked(n.Settings):
			l.Log.Info("the service is off", "cause", err)
			off := missingService(row.name, row.offSwitch(), err)
			off.State = condition.Idle
			off.Fix = ""
			running.missing = append(running.missing, off)
		default:
			l.Log.Warn("the service is off", "cause", err)
			running.missing = append(running.missing, missingService(row.name, row.offSwitch(), err))
		}
	}
	var err error
	if running.console, err = embedConsole(n, running.servers); err != nil {
		return nil, errors.Join(err, running.Close(ctx))
	}
	lendRegistry(n, running.find("registry"))
	n.Running.AddParts(running.parts)
	n.Running.SetServiceTopics(serviceTopicsOf(n))
	n.Running.WatchMetadata(running.startForWork)
	running.watcher = watchStoredWork(n)
	return running, nil
}

// serviceTopicsOf returns a function that recognizes the topics of services by their names, as the console does.
func serviceTopicsOf(n local.Node) func(topic string) bool {
	exists := func(topic string) bool { return hasTopic(n.Running.Image(), topic) }
	return func(topic string) bool { return admin.RoleByName(topic, exists) != admin.UserTopic }
}

func protectedFiles(n local.Node) Protected {
	files := Protected{Secret: slices.Concat(n.Settings.LogDirs(), n.Referenced, []string{
		n.Settings.MetadataLogDir(), n.File, n.Settings.String(config.OttlaConnectConfig),
	})}
	files.store = func() (dir, clusterID string) {
		return fileOf(n.Running.CurrentSettings().Store().URL), n.Running.ClusterID().String()
	}
	files.add(n.Settings.Static())
	files.addFile(n.Settings.String(config.OttlaRegistryConfig))
	files.addFile(n.Settings.String(config.OttlaSQLConfig))
	files.addFile(n.Settings.String(config.OttlaRESTConfig))
	return files
}

// add sets up one service.
func (e *embedded) add(ctx context.Context, row service, how mode, l Launch) error {
	n := *l.node
	props, err := row.kind.embeddedProperties(n)
	if err != nil {
		return err
	}
	if row.kind.knowsCallersByCertificate(props, &n) {
		row.start = withHTTPS(row.start, row.listener.key)
	}
	if how == modeOffered {
		if l.demand, err = row.demand(n, props); err != nil {
			return err
		}
	}
	var started *Server
	var problem *condition.Part
	if offersServices(n.Settings) && !row.hasOwnAddress(n.Settings) {
		started, problem, err = row.startAtDefault(ctx, props, l)
	} else {
		started, err = row.start(ctx, props, l)
	}
	if err != nil {
		return err
	}
	if problem != nil {
		l.Log.Warn("listener " + problem.Name + ": " + problem.Cause + "; " + problem.Fix)
		e.listeners = append(e.listeners, *problem)
	}
	row.reportTrust(n, props)
	e.servers = append(e.servers, started)
	return nil
}

// hasOwnAddress reports whether the user has set the address of the listener, if only to an empty one.
func (row service) hasOwnAddress(s *config.Config) bool {
	own, _ := ReadProperties(s.String(row.kind.file)) // embeddedProperties reports the error
	_, isInFile := own[row.listener.key]
	return isInFile || s.IsSet(string(row.listener.nodeKey))
}

// isUnasked reports whether a dispensable service has none of its properties set. Such a service is left out without a
// warning if it cannot be set up: a node next to Confluent's REST Proxy must stay healthy when it is upgraded.
func (row service) isUnasked(s *config.Config) bool {
	return row.dispensable && row.mode(s) == modeOffered && !row.hasOwnAddress(s) && s.String(row.kind.file) == ""
}

// startAtDefault starts a service at an address that the user has not chosen. Nothing that is wrong with that listener
// may keep stored work from running, so it moves to a free port, or is left out. The part, unless it is nil, says so.
func (row service) startAtDefault(ctx context.Context, props Properties, l Launch) (*Server, *condition.Part, error) {
	at := row.listener
	startAt := func(address string) (*Server, error) {
		own := maps.Clone(props)
		own[at.key] = address
		return row.start(ctx, own, l)
	}
	started, err := startAt(at.address)
	if err == nil {
		return started, nil, nil
	}
	if errors.Is(err, syscall.EADDRINUSE) {
		if row.isUnasked(l.node.Settings) {
			return nil, nil, fmt.Errorf("%s is in use; to turn the service on, set %s", at.address, at.nodeKey)
		}
		started, err = startAt(local.FreeAddress)
	}
	if err == nil {
		moved := local.MovedListener(at.name, at.nodeKey, at.address, started.URL())
		if at.variable != "" {
			moved.Fix += fmt.Sprintf(". Until then, give commands %s=%s", at.variable, started.URL())
		}
		return started, &moved, nil
	}
	if !at.optional {
		return nil, nil, err
	}
	missing := missingService(at.name, string(at.nodeKey)+" to an empty value", err)
	missing.Kind = condition.Listener
	started, err = startAt("")
	return started, &missing, err
}

// demand returns what tells an offered service that it is needed, or nil if it must start at once.
func (row service) demand(n local.Node, raw Properties) (*demand, error) {
	props, err := raw.Resolved()
	if err != nil {
		return nil, err
	}
	if !isClientOf(n, props.Under(row.kind.ClientPrefix)) {
		return nil, nil //nolint:nilnil // the node's metadata may not be that of the service's cluster
	}
	return &demand{
		hasWork: func() bool { return row.hasWork(n.Running.Image(), props) },
		obstacle: func() error {
			if row.obstacle == nil {
				return nil
			}
			return row.obstacle(n, props)
		},
		empty: func(r *http.Request) (reply, bool) {
			if r.Method != http.MethodGet {
				return reply{}, false
			}
			return row.unused(n, r)
		},
	}, nil
}

func isListenError(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "listen"
}

// offSwitch returns the setting that turns only this service off.
func (row service) offSwitch() string {
	if row.name == catalogName { // its kind is the worker's
		return string(config.OttlaIcebergWarehouse) + " to an empty value"
	}
	return string(row.kind.Enable) + "=false"
}

func missingService(name, offSwitch string, cause error) condition.Part {
	return condition.Part{
		Kind:  condition.Service,
		Name:  name,
		State: condition.Degraded,
		Cause: "off: " + strings.ReplaceAll(cause.Error(), "\n", "; "),
		Fix:   "remove the cause and restart the node, or set " + offSwitch,
	}
}

// find returns the server of a service, or nil.
func (e embedded) find(name string) *Server {
	for _, s := range e.servers {
		if s.kind.name == name {
			return s
		}
	}
	return nil
}

func (e embedded) startForWork() {
	for _, s := range e.servers {
		s.supervisor.startForWork()
	}
}

func (e embedded) parts() (parts []condition.Part) {
	for _, s := range e.servers {
		part := s.supervisor.part(s.kind.name)
		part.URL = s.reportedURL()
		parts = append(parts, part)
		if s.iceberg == nil {
			continue
		}
		// A worker has this instance also in a cluster without a catalog, so only its failure is listed.
		if own := s.iceberg.supervisor.part(catalogName); own.State == condition.Failed {
			parts = append(parts, own)
		}
	}
	return slices.Concat(parts, e.missing, e.console.parts(), e.listeners)
}

func (e embedded) PrintAddresses(w io.Writer) {
	e.console.printAddress(w)
	for _, s := range e.servers {
		s.PrintAddresses(w)
	}
	for _, part := range e.missing {
		fmt.Fprintf(w, "  %-12s%s\n", part.Name, part.Cause)
	}
	if worker := e.find("connect"); worker != nil && worker.files != "" {
		fmt.Fprintf(w, "  %-12s%s (for connectors)\n", "files", worker.files)
	}
}

func (e embedded) PrintWarnings(w io.Writer) {
	e.console.printWarning(w)
	for _, s := range e.servers {
		s.PrintWarnings(w)
	}
	for _, part := range e.listeners {
		local.PrintProblem(w, part)
	}
}

// Close closes the services in reverse order, because each may use those before it while it stops.
func (e embedded) Close(ctx context.Context) (err error) {
	e.watcher.Close()
	e.console.close()
	for _, s := range slices.Backward(e.servers) {
		err = errors.Join(err, s.Close(ctx))
	}
	return err
}
