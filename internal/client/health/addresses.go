package health

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/finding"
	"ottla.dev/ottla/internal/text/human"
)

// An operator copies the properties of broker 1 to broker 2, and does not change advertised.listeners. Both brokers
// work, but clients that look for broker 2 arrive at broker 1. The checks in this file name the address as the cause.

const fixAddress = "give each broker an address of its own in advertised.listeners, " +
	"and check any proxy, port mapping or DNS record for it"

// addressHealth reports the addresses that live brokers share. Only the listener that this client uses is known to be
// in use, so a shared address of another listener is a warning.
func addressHealth(s *admin.Cluster) (out []finding.Finding) {
	used := map[string][]int32{}
	others := map[string][]int32{}
	for _, b := range s.Brokers {
		if b.State != "live" || b.Address == "" { // a new broker may have taken over a fenced broker's address
			continue
		}
		address := strings.ToLower(b.Address)
		used[address] = append(used[address], b.ID)
		for _, other := range advertisedBy(b) {
			others[other] = append(others[other], b.ID)
		}
	}
	report := func(level finding.Level, brokers map[string][]int32) {
		for _, address := range slices.Sorted(maps.Keys(brokers)) {
			if ids := brokers[address]; len(ids) > 1 {
				out = append(out, finding.Finding{Level: level, Fix: fixAddress, What: fmt.Sprintf(
					"brokers %s advertise the same address, %s, so clients cannot choose which of them they reach",
					human.IDs(ids), address)})
			}
		}
	}
	report(finding.Bad, used)
	maps.DeleteFunc(others, func(address string, _ []int32) bool { return len(used[address]) > 1 })
	report(finding.Warn, others)
	return out
}

// advertisedBy returns the addresses in a broker's advertised.listeners that should lead to no other broker. Brokers on
// separate machines may each have a listener at localhost, for the tools on that machine.
func advertisedBy(b admin.Broker) (addresses []string) {
	isLocal := admin.IsLoopback(b.Address[:max(0, strings.LastIndex(b.Address, ":"))])
	value, _ := settingOf(b, string(config.AdvertisedListeners))
	for listener := range strings.SplitSeq(strings.ToLower(value), ",") {
		_, address, _ := strings.Cut(strings.TrimSpace(listener), "://")
		host, port, err := net.SplitHostPort(address)
		address = host + ":" + port // the form of Broker.Address
		if err == nil && host != "" && port != "0" && (isLocal || !admin.IsLoopback(host)) &&
			!slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	return addresses
}

// sharesAddress reports whether another live broker advertises the address of b.
func sharesAddress(s *admin.Cluster, b admin.Broker) bool {
	return b.Address != "" && slices.ContainsFunc(s.Brokers, func(other admin.Broker) bool {
		return other.ID != b.ID && other.State == "live" && strings.EqualFold(other.Address, b.Address)
	})
}

// misroutedBroker describes a live broker at whose address another node responds.
func misroutedBroker(b admin.Broker, found *admin.MisroutedError) []finding.Finding {
	return []finding.Finding{{
		Level: finding.Bad,
		What: fmt.Sprintf("broker %d advertises %s, but %v, so clients do not reach broker %[1]d",
			b.ID, b.Address, found),
		Fix: fixAddress,
	}}
}
