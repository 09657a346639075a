// Package mongobed starts replica sets of conda-forge's MongoDB for tests. A test can kill and restart the
// members, and choose the primary. As in the package testbed, each member listens on a free loopback port,
// keeps its data in a temporary directory, and is killed when its test ends.
//
// It is separate from testbed so that only the tests of MongoDB link the driver. Only tests import it.
package mongobed

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
)

// Connector is the Maven artifact of MongoDB's own source and sink.
const Connector = "org.mongodb.kafka:mongo-kafka-connect:2.0.1"

// ReplicaSet is a replica set without access control.
type ReplicaSet struct {
	// Addrs are the addresses of the members, and URI is the connection string of the set.
	Addrs []string
	URI   string
	// Client writes with the write concern majority.
	Client *mongo.Client

	tb        testing.TB
	commands  [][]string
	processes []*process.Process
}

// Start starts a replica set of conda-forge's MongoDB. The options, such as
// "--oplogSize=1", are passed to each member.
func Start(tb testing.TB, members int, serverOptions ...string) *ReplicaSet {
	tb.Helper()
	testbed.Require(tb)
	mongod := filepath.Join(testbed.Conda(tb, "mongodb=8"), "bin", "mongod")
	m := &ReplicaSet{tb: tb}
	for range members {
		addr := testbed.FreeAddr(tb)
		host, port, _ := net.SplitHostPort(addr)
		m.Addrs = append(m.Addrs, addr)
		m.commands = append(m.commands, append([]string{
			mongod, "--replSet=rs0", "--bind_ip=" + host, "--port=" + port, "--dbpath=" + tb.TempDir(),
			"--nounixsocket", "--quiet",
			// The server may roll a write back once updates fill a tenth of its cache. Tests write
			// documents of 16 MiB, each with a copy in the oplog.
			"--wiredTigerCacheSizeGB=2",
			"--setParameter=diagnosticDataCollectionEnabled=false",
		}, serverOptions...))
	}
	m.URI = "mongodb://" + strings.Join(m.Addrs, ",") + "/?replicaSet=rs0"
	m.Client = m.Connect(m.URI + "&w=majority&heartbeatFrequencyMS=500")
	m.launch()
	var list bson.A
	for i, addr := range m.Addrs {
		list = append(list, bson.M{"_id": i, "host": addr})
	}
	// Short heartbeats make elections quick. The long timeout prevents unplanned ones on a loaded machine.
	settings := bson.M{"heartbeatIntervalMillis": 200, "electionTimeoutMillis": 60_000}
	config := bson.M{"_id": "rs0", "members": list, "settings": settings}
	check(tb, m.command(0, "replSetInitiate", config))
	m.Elect(0)
	return m
}

// Connect returns another client, which is closed when the test ends.
func (m *ReplicaSet) Connect(uri string) *mongo.Client {
	client, err := mongo.Connect(options.Client().ApplyURI(uri))
	check(m.tb, err)
	m.tb.Cleanup(func() {
		ended, cancel := context.WithCancel(context.Background())
		cancel() // the servers may be gone, so do not wait for them
		_ = client.Disconnect(ended)
	})
	return client
}

// command runs a command on one member.
func (m *ReplicaSet) command(member int, name string, argument any) error {
	ctx := m.tb.Context()
	uri := "mongodb://" + m.Addrs[member] + "/?directConnection=true&serverSelectionTimeoutMS=2000"
	client, err := mongo.Connect(options.Client().ApplyURI(uri))
	if err != nil {
		return err
	}
	var reply struct {
		Writable bool `bson:"isWritablePrimary"`
	}
	err = client.Database("admin").RunCommand(ctx, bson.D{{Key: name, Value: argument}}).Decode(&reply)
	if err == nil && name == "hello" && !reply.Writable {
		err = fmt.Errorf("member %d is not the primary", member)
	}
	return errors.Join(err, client.Disconnect(ctx))
}

func (m *ReplicaSet) launch() {
	m.tb.Helper()
	m.processes = nil
	for _, command := range m.commands {
		m.processes = append(m.processes, testbed.Start(m.tb, exec.Command(command[0], command[1:]...)))
	}
	for i, p := range m.processes {
		p.Await(m.tb, "MongoDB accepts connections", func() error { return m.command(i, "ping", 1) })
	}
}

// Elect makes a member the primary, so that the current one steps down.
func (m *ReplicaSet) Elect(member int) {
	m.tb.Helper()
	m.processes[member].Await(m.tb, "the member is the primary", func() error {
		if m.command(member, "hello", 1) == nil {
			return nil
		}
		return errors.Join(m.command(member, "replSetStepUp", 1), m.command(member, "hello", 1))
	})
}

// Stop kills all members.
func (m *ReplicaSet) Stop() {
	for _, p := range m.processes {
		p.Kill()
	}
}

// Start starts the members again after Stop.
func (m *ReplicaSet) Start() {
	m.tb.Helper()
	m.launch()
	m.Elect(0)
}

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}
