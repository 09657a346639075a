package admin

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/finding"
)

// This file reads whether the brokers apply the ACLs of roles. A broker lists the property only if it is set, and
// Apache Kafka hides its value, so anything but "true" means that a broker ignores roles.

const rolesKey = string(config.OttlaACLGroupsEnable)

// EnableRoles returns the command that makes all nodes apply the ACLs of roles.
func EnableRoles() finding.Command { return finding.Ottla("config set cluster %s=true", rolesKey) }

// RoleSwitch is the value of ottla.acl.groups.enable.
type RoleSwitch int

// The values of a RoleSwitch. Reading it needs DescribeConfigs on the cluster, which reading ACLs does not.
const (
	RolesUnknown RoleSwitch = iota
	RolesOff
	RolesOn
)

// Warning returns what a user who works with roles must know about the switch, or "".
func (s RoleSwitch) Warning() string {
	switch s {
	case RolesOff:
		return "roles grant no rights, because " + rolesKey + " is off; enable them with " + EnableRoles().String()
	case RolesUnknown:
		return "roles grant rights only if " + rolesKey + " is on, which could not be read; " +
			"that needs DescribeConfigs on the cluster"
	default:
		return ""
	}
}

// RoleSwitch returns the value of the first broker that responds. The health check reports brokers that disagree.
func (c *Client) RoleSwitch(ctx context.Context) RoleSwitch {
	ctx, cancel := c.Step(ctx)
	defer cancel()
	var attempts atomic.Int32
	values, err := hedge(ctx, func(ctx context.Context) (map[string]string, error) {
		return Retry(ctx, func() (map[string]string, error) {
			req := kmsg.NewPtrMetadataRequest()
			req.Topics = []kmsg.MetadataRequestTopic{}
			resp, err := req.RequestWith(ctx, AnyBroker(c.cl))
			if err != nil {
				return nil, err
			}
			if len(resp.Brokers) == 0 {
				return nil, ErrNoResult
			}
			broker := resp.Brokers[int(attempts.Add(1))%len(resp.Brokers)]
			return ConfigValues(ctx, c.cl, BrokerResource(broker.NodeID), rolesKey)
		})
	})
	switch {
	case err != nil:
		return RolesUnknown
	case strings.EqualFold(values[rolesKey], "true"):
		return RolesOn
	}
	return RolesOff
}

// RoleState describes which brokers apply the ACLs of roles.
type RoleState struct {
	// On and Off have the brokers with an authorizer whose configs could be read, sorted.
	On, Off []int32
}

func (r *RoleState) add(broker int32, configs []kadm.Config) {
	values := map[string]string{}
	for _, c := range configs {
		values[c.Key] = c.MaybeValue()
	}
	switch {
	case values[string(config.AuthorizerClassName)] == "":
	case strings.EqualFold(values[rolesKey], "true"):
		r.On = append(r.On, broker)
		slices.Sort(r.On)
	default:
		r.Off = append(r.Off, broker)
		slices.Sort(r.Off)
	}
}
