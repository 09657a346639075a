package api

import (
	"encoding/json"
	"regexp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/activity"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/kafka/wire"
	"ottla.dev/ottla/internal/security/acl"
	"ottla.dev/ottla/internal/sys/ptr"
)

// This file connects a broker listener to package activity, which counts the traffic of each client for `ottla top` and
// the console. clients_rejected.go adds the errors.

// CountClients makes a listener count its clients in Config.Activity. cfg must already have its Opened and Closed.
func (s *Server) CountClients(cfg *wire.Config) {
	tracker := s.cfg.Activity
	if tracker == nil {
		return
	}
	opened := cfg.Opened
	cfg.Opened = func(c *wire.Conn) error {
		c.Meter = &clientMeter{Meter: tracker.Open(c.Host()), s: s}
		return opened(c)
	}
	closed := cfg.Closed
	cfg.Closed = func(c *wire.Conn, cause error) {
		closed(c, cause)
		m := meterOf(c)
		if m == nil { // the TLS handshake has failed
			m = &clientMeter{Meter: tracker.Open(c.Host())}
		}
		m.closedBy(cause)
		m.Close()
	}
	if connected := cfg.Connected; connected != nil {
		cfg.Connected = func(host string) time.Duration {
			wait := connected(host)
			if wait > 0 {
				m := clientMeter{Meter: tracker.Open(host)}
				m.reject("", activity.Throttled, "the address has exceeded its connection_creation_rate")
				m.Close()
			}
			return wait
		}
	}
}

// clientMeter implements wire.Meter. Only the connection's reader goroutine uses the fields after s.
type clientMeter struct {
	*activity.Meter
	s *Server

	// The identity of the previous request. Package wire passes the same pointer for as long as the client ID stays
	// the same, so a request needs no lookup.
	clientID *string
	user     string
	known    bool
}

// meterOf returns the meter of a connection, or nil if its listener does not count clients.
func meterOf(c *wire.Conn) *clientMeter {
	if c == nil { // a forwarded request has no connection
		return nil
	}
	m, _ := c.Meter.(*clientMeter)
	return m
}

// Received implements wire.Meter.
func (m *clientMeter) Received(r *wire.Request, bytes int) {
	var user string
	if p, ok := r.Conn().State.(*peer); ok && (p.sasl == nil || p.sasl.authenticated) {
		user = p.text
	}
	if r.ClientID != m.clientID || user != m.user || !m.known {
		m.identify(r.Conn(), r.ClientID, user)
	}
	m.Request(bytes)
}

// loggedIn attributes a connection to its user, also if the client sends no request after its login.
func (m *clientMeter) loggedIn(c *wire.Conn, user string) {
	if m != nil {
		m.identify(c, m.clientID, user)
	}
}

func (m *clientMeter) identify(c *wire.Conn, clientID *string, user string) {
	m.clientID = clientID
	m.user = user
	m.known = true
	who := activity.Client{User: user, Address: hostOf(c), ID: ptr.Deref(clientID)}
	m.Identify(who, user != "" && m.s.isBroker(c, who.ID))
}

// brokerClientID matches the client IDs with which the brokers of Ottla and Apache Kafka connect to each other.
// Ottla's brokers log in with the ID "ottla".
var brokerClientID = regexp.MustCompile(`^(broker-\d+(-fetcher-\d+|-txn-marker-sender)?|ottla(-probe)?)$`)

// isBroker reports whether a connection comes from a broker. The listener is not enough, because applications may share
// it. Nor is the client ID, with which an application could hide its traffic.
func (s *Server) isBroker(c *wire.Conn, clientID string) bool {
	if !brokerClientID.MatchString(clientID) || c.Listener() != s.cfg.Settings.InterBroker() {
		return false
	}
	y := s.cfg.Authorizer
	return y == nil ||
		y.current().Explain(peerOf(c).subject(hostOf(c)), acl.ClusterAction, acl.Cluster, acl.ClusterName).Allowed
}

// addActivity adds the broker's activity.Report to the tagged fields of a response, and reports whether the request has
// asked for it. The caller must have authorized the request.
func (c call) addActivity(request, response *kmsg.Tags) bool {
	if c.s.cfg.Activity == nil || !tagged(request, ottlatag.Activity, activity.Ask) {
		return false
	}
	report := c.s.cfg.Activity.Report()
	// Many applications look a topic up before they create it.
	img := c.image()
	report.Rejections = slices.DeleteFunc(report.Rejections, func(r activity.Rejection) bool {
		_, exists := img.Topic(r.Topic)
		return exists && r.API == kmsg.Metadata.Name() && r.Reason == kerr.UnknownTopicOrPartition.Message
	})
	text, err := json.Marshal(report)
	if err != nil {
		return false
	}
	response.Set(ottlatag.Activity, text)
	return true
}
