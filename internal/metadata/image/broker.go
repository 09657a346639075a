package image

import (
	"fmt"
	"net"
	"slices"
	"strconv"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
)

// This file has the registrations of brokers and controllers as an Image holds them, and their conversion from and to
// metadata records. Many images share one registration, so a change such as fencing returns a modified copy. A snapshot
// has a single record for each node, with all changes folded in.

// A Broker is a broker's registration. It is immutable.
type Broker struct {
	ID          model.NodeID
	Epoch       model.BrokerEpoch // offset of the registration record
	Incarnation model.UUID        // random ID that the process generates at startup
	Endpoints   []Endpoint        // advertised listeners, in the broker's order
	Features    FeatureRanges     // supported feature levels
	Rack        *string           // nil if the broker has no rack
	Dirs        []model.UUID      // usable log directories
	Cordoned    []model.UUID      // the Dirs that get no new replicas; nil if not reported

	Fenced               bool // hidden from clients; leads no partitions
	InControlledShutdown bool // giving up its leaderships; cannot be elected
	MigratingZK          bool // legacy field from Kafka's ZooKeeper migration
}

// A Controller is a controller's registration. It is immutable.
type Controller struct {
	ID               model.NodeID
	Incarnation      model.UUID
	Endpoints        []Endpoint
	Features         FeatureRanges
	ZKMigrationReady bool // legacy field from Kafka's ZooKeeper migration
}

// An Endpoint is one listener of a node.
type Endpoint struct {
	Name, Host string
	Port       uint16
	Protocol   int16 // 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL
}

// Address returns the endpoint as host:port.
func (e Endpoint) Address() string { return net.JoinHostPort(e.Host, strconv.Itoa(int(e.Port))) }

// Endpoint returns the listener with the given name.
func (b *Broker) Endpoint(name string) (Endpoint, bool) { return findEndpoint(b.Endpoints, name) }

// Endpoint returns the listener with the given name.
func (c *Controller) Endpoint(name string) (Endpoint, bool) { return findEndpoint(c.Endpoints, name) }

func findEndpoint(endpoints []Endpoint, name string) (Endpoint, bool) {
	i := slices.IndexFunc(endpoints, func(e Endpoint) bool { return e.Name == name })
	if i < 0 {
		return Endpoint{}, false
	}
	return endpoints[i], true
}

// equal reports whether two registrations are equal in every field, and so have equal records.
func (b *Broker) equal(o *Broker) bool {
	sameRack := b.Rack == o.Rack || b.Rack != nil && o.Rack != nil && *b.Rack == *o.Rack
	return b == o || b.ID == o.ID && b.Epoch == o.Epoch && b.Incarnation == o.Incarnation && sameRack &&
		b.Fenced == o.Fenced && b.InControlledShutdown == o.InControlledShutdown && b.MigratingZK == o.MigratingZK &&
		slices.Equal(b.Endpoints, o.Endpoints) && slices.Equal(b.Features, o.Features) &&
		slices.Equal(b.Dirs, o.Dirs) && slices.Equal(b.Cordoned, o.Cordoned) &&
		(b.Cordoned == nil) == (o.Cordoned == nil)
}

func newBroker(r *record.RegisterBrokerRecord) *Broker {
	b := &Broker{
		ID:                   model.NodeID(r.BrokerID),
		Epoch:                model.BrokerEpoch(r.BrokerEpoch),
		Incarnation:          r.IncarnationID,
		Rack:                 r.Rack,
		Fenced:               r.Fenced,
		InControlledShutdown: r.InControlledShutdown,
		MigratingZK:          r.IsMigratingZKBroker,
		Dirs:                 r.LogDirs,
		Cordoned:             r.CordonedLogDirs,
		Endpoints:            make([]Endpoint, len(r.EndPoints)),
		Features:             make([]FeatureRange, len(r.Features)),
	}
	for i, e := range r.EndPoints {
		b.Endpoints[i] = Endpoint{e.Name, e.Host, e.Port, e.SecurityProtocol}
	}
	for i, f := range r.Features {
		b.Features[i] = FeatureRange{f.Name, f.MinSupportedVersion, f.MaxSupportedVersion}
	}
	return b
}

// change returns the broker after a BrokerRegistrationChangeRecord.
func (b *Broker) change(r *record.BrokerRegistrationChangeRecord) (*Broker, error) {
	next := *b
	// In both of the record's state fields, 0 means no change.
	switch r.Fenced {
	case 0:
	case 1, -1:
		next.Fenced = r.Fenced == 1
	default:
		return nil, fmt.Errorf("fenced is %d, want -1, 0 or 1", r.Fenced)
	}
	// No value ends a controlled shutdown. Only a new registration does.
	switch r.InControlledShutdown {
	case 0:
	case 1:
		next.InControlledShutdown = true
	default:
		return nil, fmt.Errorf("inControlledShutdown is %d, want 0 or 1", r.InControlledShutdown)
	}
	// An empty LogDirs means no change, whereas an empty CordonedLogDirs that is not null uncordons all directories.
	if len(r.LogDirs) > 0 {
		next.Dirs = r.LogDirs
	}
	if r.CordonedLogDirs != nil {
		next.Cordoned = r.CordonedLogDirs
	}
	return &next, nil
}

// record returns the registration as a snapshot record.
func (b *Broker) record() *record.RegisterBrokerRecord {
	r := &record.RegisterBrokerRecord{
		BrokerID:             int32(b.ID),
		IsMigratingZKBroker:  b.MigratingZK,
		IncarnationID:        b.Incarnation,
		BrokerEpoch:          int64(b.Epoch),
		Rack:                 b.Rack,
		Fenced:               b.Fenced,
		InControlledShutdown: b.InControlledShutdown,
		LogDirs:              b.Dirs,
		CordonedLogDirs:      b.Cordoned, // null and empty are distinct, as in Kafka
	}
	for _, e := range b.Endpoints {
		r.EndPoints = append(r.EndPoints, record.BrokerEndpoint{
			Name:             e.Name,
			Host:             e.Host,
			Port:             e.Port,
			SecurityProtocol: e.Protocol,
		})
	}
	for _, f := range b.Features {
		r.Features = append(r.Features, record.BrokerFeature{
			Name:                f.Name,
			MinSupportedVersion: f.Min,
			MaxSupportedVersion: f.Max,
		})
	}
	return r
}

func newController(r *record.RegisterControllerRecord) *Controller {
	c := &Controller{
		ID:               model.NodeID(r.ControllerID),
		Incarnation:      r.IncarnationID,
		ZKMigrationReady: r.ZKMigrationReady,
		Endpoints:        make([]Endpoint, len(r.EndPoints)),
		Features:         make([]FeatureRange, len(r.Features)),
	}
	for i, e := range r.EndPoints {
		c.Endpoints[i] = Endpoint{e.Name, e.Host, e.Port, e.SecurityProtocol}
	}
	for i, f := range r.Features {
		c.Features[i] = FeatureRange{f.Name, f.MinSupportedVersion, f.MaxSupportedVersion}
	}
	return c
}

// record returns the registration as a snapshot record.
func (c *Controller) record() *record.RegisterControllerRecord {
	r := &record.RegisterControllerRecord{
		ControllerID:     int32(c.ID),
		IncarnationID:    c.Incarnation,
		ZKMigrationReady: c.ZKMigrationReady,
	}
	for _, e := range c.Endpoints {
		r.EndPoints = append(r.EndPoints, record.ControllerEndpoint{
			Name:             e.Name,
			Host:             e.Host,
			Port:             e.Port,
			SecurityProtocol: e.Protocol,
		})
	}
	for _, f := range c.Features {
		r.Features = append(r.Features, record.ControllerFeature{
			Name:                f.Name,
			MinSupportedVersion: f.Min,
			MaxSupportedVersion: f.Max,
		})
	}
	return r
}
