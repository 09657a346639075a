package config

import (
	"cmp"
	"fmt"
	"maps"
	"strconv"
	"strings"
)

// Default returns the built-in profile that `ottla serve` uses without a properties file: one node
// with both roles, listening on loopback only, with its data in ./ottla-data.
func Default() map[string]string {
	return map[string]string{
		"process.roles":             "broker,controller",
		"node.id":                   "1",
		"listeners":                 "PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093",
		"controller.listener.names": "CONTROLLER",
		"log.dirs":                  "./ottla-data",
		"ottla.http.listener":       "127.0.0.1:8080",

		"group.initial.rebalance.delay.ms": "0",
	}
}

// faultTolerantReplicas is the smallest replication factor that has two in-sync replicas after a failure.
const faultTolerantReplicas = 3

// smallMinISRs returns a minimum of 1 for the coordinators' topics whose stated replication factor is below three. With
// Kafka's default, a topic with two replicas could not be written while a broker restarts.
func smallMinISRs(props map[string]string) map[string]string {
	found := map[string]string{}
	for _, topic := range []string{"transaction.state.log", "share.coordinator.state.topic"} {
		replicas, err := strconv.Atoi(props[topic+".replication.factor"])
		if err == nil && replicas < faultTolerantReplicas {
			found[topic+".min.isr"] = "1"
		}
	}
	return found
}

// AddDefaults adds the properties of Default that are not set, and returns their keys. If public
// is set, a node whose listeners are not set accepts clients on all interfaces.
func AddDefaults(props map[string]string, public bool) (added map[string]bool) {
	added = make(map[string]bool)
	defaults := Default()
	if props["broker.id"] != "" {
		delete(defaults, "node.id")
	}
	maps.Copy(defaults, smallMinISRs(props))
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
