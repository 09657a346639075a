package config

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

// Default returns the built-in profile that `ottla serve` uses without a properties file: one node
// with both roles, listening on loopback only, with its data in ./ottla-data. It overrides the
// Kafka defaults that assume three brokers.
func Default() map[string]string {
	return map[string]string{
		"process.roles":             "broker,controller",
		"node.id":                   "1",
		"listeners":                 "PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093",
		"controller.listener.names": "CONTROLLER",
		"log.dirs":                  "./ottla-data",
		"ottla.http.listener":       "127.0.0.1:8080",

		"offsets.topic.replication.factor":                 "1",
		"transaction.state.log.replication.factor":         "1",
		"transaction.state.log.min.isr":                    "1",
		"share.coordinator.state.topic.replication.factor": "1",
		"share.coordinator.state.topic.min.isr":            "1",
		"group.initial.rebalance.delay.ms":                 "0",
	}
}

// faultTolerantReplicas is the smallest replication factor that has two in-sync replicas after a failure.
const faultTolerantReplicas = 3

// AddDefaults adds the properties of Default that are not set, and returns their keys. If public
// is set, a node whose listeners are not set accepts clients on all interfaces.
func AddDefaults(props map[string]string, public bool) (added map[string]bool) {
	added = make(map[string]bool)
	defaults := Default()
	if props["broker.id"] != "" {
		delete(defaults, "node.id")
	}
	// A replicated topic gets Kafka's default, so that one disk never has the only copy of a commit.
	for _, topic := range []string{"transaction.state.log", "share.coordinator.state.topic"} {
		replicas, err := strconv.Atoi(props[topic+".replication.factor"])
		if err == nil && replicas >= faultTolerantReplicas {
			delete(defaults, topic+".min.isr")
		}
	}
	if public && props["listeners"] == "" {
		defaults["listeners"] = "PLAINTEXT://0.0.0.0:9092,CONTROLLER://127.0.0.1:9093"
		defaults["advertised.listeners"] = "PLAINTEXT://localhost:9092"
	}
	for key, val := range defaults {
		if _, set := props[key]; !set {
			props[key] = val
			added[key] = true
		}
	}
	return added
}

// AddController adds the default controller listener to properties that set listeners but do not
// mention controllers, as a compose file for a single node may.
func AddController(props map[string]string) {
	listeners := props["listeners"]
	if listeners == "" || props["process.roles"] != "" || props["controller.listener.names"] != "" ||
		strings.Contains(strings.ToUpper(listeners), "CONTROLLER://") {
		return
	}
	port := 9093
	for strings.Contains(listeners+",", fmt.Sprintf(":%d,", port)) {
		port++
	}
	props["listeners"] = fmt.Sprintf("%s,CONTROLLER://127.0.0.1:%d", listeners, port)
	const key = "listener.security.protocol.map"
	p, _ := Lookup(key)
	if !strings.Contains(strings.ToUpper(props[key]), "CONTROLLER:") {
		props[key] = cmp.Or(props[key], p.Default) + ",CONTROLLER:PLAINTEXT"
	}
}
