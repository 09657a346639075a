package compat_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/test/wait"
)

// A protocol that is missing from group.coordinator.rebalance.protocols, or disabled by the
// cluster's group.version, is rejected as in Apache Kafka. Classic members are still served.
func TestGroupProtocolsThatAreOff(t *testing.T) {
	fullOnly(t)
	requireSameOutput(t, func(t *testing.T, kind string) string {
		var told strings.Builder
		for _, protocols := range []string{"classic,consumer", "classic,streams"} {
			b := newBrokerOf(t, kind, "group.coordinator.rebalance.protocols="+protocols)
			b.createTopic(t, "t", 1)
			fmt.Fprintf(&told, "%s:\n%s", protocols, groupProtocols(t, b))
			if protocols == "classic,consumer" {
				req := kmsg.NewPtrUpdateFeaturesRequest()
				f := kmsg.NewUpdateFeaturesRequestFeatureUpdate()
				f.Feature = "group.version"
				f.MaxVersionLevel = 0
				f.UpgradeType = 2
				req.FeatureUpdates = append(req.FeatureUpdates, f)
				if err := kerrOf(ask[*kmsg.UpdateFeaturesResponse](t, b, req).ErrorCode); err != nil {
					t.Fatal(err)
				}
				wait.For(t, "the downgrade", func() error {
					for _, f := range ask[*kmsg.ApiVersionsResponse](t, b, apiVersions()).FinalizedFeatures {
						if f.Name == "group.version" {
							return fmt.Errorf("group.version is still %d", f.MaxVersionLevel)
						}
					}
					return nil
				})
				fmt.Fprintf(&told, "%s, group.version 0:\n%s", protocols, groupProtocols(t, b))
			}
			b.Kill()
		}
		return told.String()
	})
}

func apiVersions() *kmsg.ApiVersionsRequest {
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName = "compat"
	req.ClientSoftwareVersion = "1"
	return req
}

// groupProtocols returns the APIs that a broker advertises and its responses for both group
// protocols.
func groupProtocols(t *testing.T, b *broker) string {
	c := newCoordinatorProbe(t, b)
	defer c.cl.Close()
	for _, k := range c.ask(apiVersions()).(*kmsg.ApiVersionsResponse).ApiKeys {
		if k.ApiKey == int16(kmsg.JoinGroup) || k.ApiKey == int16(kmsg.ConsumerGroupHeartbeat) ||
			k.ApiKey == int16(kmsg.ConsumerGroupDescribe) {
			fmt.Fprintf(&c.told, "%s is offered from %d to %d\n", kmsg.NameForKey(k.ApiKey), k.MinVersion, k.MaxVersion)
		}
	}
	beat := c.ask(joinOf("modern", "m", "t")).(*kmsg.ConsumerGroupHeartbeatResponse)
	fmt.Fprintf(&c.told, "ConsumerGroupHeartbeat: %v %q\n", kerrOf(beat.ErrorCode), text(beat.ErrorMessage))
	describe := kmsg.NewPtrConsumerGroupDescribeRequest()
	describe.Groups = []string{"modern", "nobody"}
	for _, g := range c.ask(describe).(*kmsg.ConsumerGroupDescribeResponse).Groups {
		fmt.Fprintf(&c.told, "ConsumerGroupDescribe of %s: %v %q %d\n",
			g.Group, kerrOf(g.ErrorCode), text(g.ErrorMessage), g.AuthorizedOperations)
	}
	join := kmsg.NewPtrJoinGroupRequest()
	p := kmsg.NewJoinGroupRequestProtocol()
	p.Name = "range"
	join.Group = "old"
	join.SessionTimeoutMillis = 10000
	join.RebalanceTimeoutMillis = 10000
	join.ProtocolType = "consumer"
	join.Protocols = append(join.Protocols, p)
	fmt.Fprintf(&c.told, "JoinGroup: %v\n", kerrOf(c.code(join)))
	return c.told.String()
}

func text(s *string) string {
	if s == nil {
		return "null"
	}
	return *s
}
