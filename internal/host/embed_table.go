package host

import (
	"fmt"
	"net/http"
	"slices"

	"ottla.dev/ottla/internal/host/local"
	"ottla.dev/ottla/internal/host/serviceaddr"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/metadata/image"
	sqlcatalog "ottla.dev/ottla/internal/sql/catalog"
	"ottla.dev/ottla/internal/worker"
)

// A mode is how a node runs a service.
type mode int

const (
	modeOff mode = iota
	// modeOffered means that only ottla.services.enable asks for the service. It starts when it is needed, and the node
	// also runs if it cannot be set up.
	modeOffered
	// modeRequired means that a property of the service itself asks for it. It starts at once.
	modeRequired
)

// A service is a row of the table of what a node can run. Its functions get the service's resolved properties.
type service struct {
	name     string
	kind     Kind   // whose file and credentials it has
	title    string // starts the error of a node that cannot set it up
	mode     func(*config.Config) mode
	listener serviceListener
	start    Starter
	check    checker

	// hasWork reports whether the service has stored state, which it must then act on or guard.
	hasWork func(*image.Image, Properties) bool
	// obstacle returns why an offered service must not start. It may be nil.
	obstacle func(local.Node, Properties) error
	unused   unusedReply
	// dispensable means that the service stores nothing, so a node is healthy without it; see isUnasked.
	dispensable bool
}

// A serviceListener describes where a service accepts clients.
type serviceListener struct {
	name     string
	nodeKey  config.StringKey
	key      string // among the properties of the service
	address  string // with ottla.services.enable, unless one of the keys is set
	optional bool   // the service is useful without it
	variable string // gives the address to commands; "" if none uses it
}

// table returns the services in the order of their start. Each may use those before it.
func (p Program) table() []service {
	return []service{
		{
			name:  "registry",
			kind:  RegistryKind(),
			title: string(config.OttlaRegistryEnable),
			mode:  switchedBy(config.OttlaRegistryEnable),
			listener: serviceListener{
				name:     "registry",
				nodeKey:  config.OttlaRegistryListener,
				key:      "listeners",
				address:  serviceaddr.DefaultRegistry,
				variable: serviceaddr.RegistryURLEnv,
			},
			start:   StartRegistry,
			check:   checkRegistryStart,
			hasWork: registryHasWork,
			unused:  unusedRegistry,
		},
		{
			name:  catalogName,
			kind:  WorkerKind(),
			title: "Iceberg catalog",
			mode:  catalogMode,
			listener: serviceListener{
				name:     catalogName,
				nodeKey:  config.OttlaIcebergListener,
				key:      string(config.OttlaIcebergListener),
				address:  serviceaddr.DefaultIceberg,
				optional: true,
			},
			start:    startCatalog,
			check:    checkCatalogStart,
			hasWork:  catalogHasWork,
			obstacle: lacksSharedWarehouse,
			unused:   unusedHealth,
		},
		{
			name:  "connect",
			kind:  WorkerKind(),
			title: string(config.OttlaConnectEnable),
			mode:  switchedBy(config.OttlaConnectEnable),
			listener: serviceListener{
				name:     "connect",
				nodeKey:  config.OttlaConnectListener,
				key:      "listeners",
				address:  serviceaddr.DefaultConnect,
				variable: serviceaddr.ConnectURLEnv,
			},
			start:    p.StartWorker,
			check:    checkWorkerStart,
			hasWork:  workerHasWork,
			obstacle: belongsToOtherWorkers,
			unused:   unusedWorker,
		},
		{
			name:  "sql",
			kind:  SQLKind(),
			title: string(config.OttlaSQLEnable),
			mode:  switchedBy(config.OttlaSQLEnable),
			listener: serviceListener{
				name:     "postgres",
				nodeKey:  config.OttlaSQLListener,
				key:      SQLListenerKey,
				address:  serviceaddr.DefaultPostgres,
				optional: true,
			},
			start:    p.StartSQL,
			check:    checkSQLStart,
			hasWork:  func(img *image.Image, _ Properties) bool { return hasTopic(img, sqlcatalog.Topic) },
			obstacle: cannotRunQueries,
			unused:   unusedHealth,
		},
		{ // last, because the user may have given its default port to another service
			name:  restName,
			kind:  restKind(),
			title: string(config.OttlaRESTEnable),
			mode:  switchedBy(config.OttlaRESTEnable),
			listener: serviceListener{
				name:    restName,
				nodeKey: config.OttlaRESTListener,
				key:     "listeners",
				address: serviceaddr.DefaultREST,
			},
			start:       startREST,
			check:       checkRESTStart,
			hasWork:     func(*image.Image, Properties) bool { return false },
			unused:      func(local.Node, *http.Request) (reply, bool) { return reply{}, false },
			dispensable: true,
		},
	}
}

func offersServices(s *config.Config) bool { return s.Bool(config.OttlaServicesEnable) && s.IsBroker() }

// isTurnedOff reports whether a switch is set to false, which is more than its being absent.
func isTurnedOff(s *config.Config, key config.BoolKey) bool {
	return s.IsSet(string(key)) && !s.Bool(key)
}

// checkSQLSwitch rejects a listener for SQL in properties that have forgotten to enable SQL. Properties that turn SQL
// off may keep the address, as the files of `ottla init` do after one added line.
func checkSQLSwitch(s *config.Config) error {
	isForgotten := switchedBy(config.OttlaSQLEnable)(s) == modeOff &&
		!isTurnedOff(s, config.OttlaSQLEnable) && !isTurnedOff(s, config.OttlaServicesEnable)
	if isForgotten && s.String(config.OttlaSQLListener) != "" {
		return fmt.Errorf("%s requires %s=true", config.OttlaSQLListener, config.OttlaSQLEnable)
	}
	return nil
}

// switchedBy returns the mode of a service whose own switch, if it is set, overrides ottla.services.enable.
func switchedBy(key config.BoolKey) func(*config.Config) mode {
	return func(s *config.Config) mode {
		switch {
		case s.Bool(key):
			return modeRequired
		case offersServices(s) && !s.IsSet(string(key)):
			return modeOffered
		}
		return modeOff
	}
}

// catalogMode takes the warehouse as the catalog's switch, and an empty one as false.
func catalogMode(s *config.Config) mode {
	own := Properties{}
	hasWorker := s.Bool(config.OttlaConnectEnable)
	if hasWorker {
		own, _ = ReadProperties(s.String(config.OttlaConnectConfig)) // the worker reports the error
	}
	lookup := func(key config.StringKey) (value string, isSet bool) {
		if s.IsSet(string(key)) {
			return s.String(key), true
		}
		value, isSet = own[string(key)]
		return value, isSet
	}
	isGiven := func(key config.StringKey) bool {
		value, _ := lookup(key)
		return value != ""
	}
	switch warehouse, isSet := lookup(config.OttlaIcebergWarehouse); {
	case warehouse != "":
		return modeRequired
	case offersServices(s) && !isSet:
		return modeOffered
	case isSet, isTurnedOff(s, config.OttlaServicesEnable):
		return modeOff // its other properties may stay
	case isGiven(config.OttlaIcebergListener), hasWorker && slices.ContainsFunc(icebergKeys(), isGiven):
		return modeRequired // its start reports the missing warehouse
	}
	return modeOff
}

func hasTopic(img *image.Image, name string) bool {
	_, exists := img.Topic(name)
	return exists
}

// registryHasWork also counts the topic of the highest IDs, from which a registry learns that it has lost its schemas.
func registryHasWork(img *image.Image, props Properties) bool {
	return slices.ContainsFunc(registryTopics(props), func(topic string) bool { return hasTopic(img, topic) })
}

func catalogHasWork(img *image.Image, _ Properties) bool { return hasTopic(img, model.IcebergTopic) }

// workerHasWork ignores the offsets topic, which `ottla connect run` creates too. The connectors of a Java cluster
// are work that no topic of this cluster shows.
func workerHasWork(img *image.Image, props Properties) bool {
	configs, _ := worker.StateTopics(props)
	return hasTopic(img, configs.Name) || props[worker.JavaPrefix+"url"] != ""
}

// belongsToOtherWorkers keeps an offered worker from the topics of another Connect cluster, such as Kafka Connect with
// the same default names. The worker would lock that cluster out of its group, or run its connectors a second time.
func belongsToOtherWorkers(n local.Node, props Properties) error {
	_, offsets := worker.StateTopics(props)
	topic, exists := n.Running.Image().Topic(offsets.Name)
	if !exists || offsets.Partitions < 1 || topic.NumPartitions() == int(offsets.Partitions) {
		return nil
	}
	return fmt.Errorf("topic %s seems to belong to another Connect cluster: it has %d partitions, and this worker "+
		"would create %d. To run its connectors in this node, set %s=true",
		offsets.Name, topic.NumPartitions(), offsets.Partitions, config.OttlaConnectEnable)
}
