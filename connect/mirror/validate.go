package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/connect"
)

// validateTimeout limits how long validation waits for the clusters.
const validateTimeout = 10 * time.Second

func validateHeartbeats(_ context.Context, env connect.Env) []connect.Problem {
	f := newFlow(env)
	return slices.Concat(f.checkClients(target), f.checkNames(), f.checkConverters())
}

// validateMirroring validates a source or checkpoint connector. A cluster that is unreachable is
// only a warning, so that a config can be changed during an outage.
func validateMirroring(ctx context.Context, env connect.Env) []connect.Problem {
	if !env.Config.Bool("enabled") {
		return nil
	}
	f := newFlow(env)
	defer f.close()
	_, problems := consumerConfig(f.Config)
	problems = slices.Concat(problems, f.checkClients(source), f.checkClients(target), f.checkNames(),
		f.checkConverters())
	if connect.Errors(problems) != nil {
		return problems
	}
	ctx, cancel := context.WithTimeout(ctx, validateTimeout)
	defer cancel()
	more, err := f.checkClusters(ctx)
	if problem := (connect.Problem{}); errors.As(err, &problem) {
		problem.Warning = true
		more = append(more, problem)
	}
	return append(problems, more...)
}

func (f *flow) checkClients(side string) (problems []connect.Problem) {
	for _, kind := range []string{"admin", "consumer", "producer"} {
		var problem connect.Problem
		if _, err := f.options(side, kind); errors.As(err, &problem) && !slices.Contains(problems, problem) {
			problems = append(problems, problem)
		}
		for _, name := range slices.Sorted(maps.Keys(f.Config.WithPrefix(side + ".cluster." + kind + "."))) {
			problems = append(problems, connect.Problem{
				Property: side + ".cluster." + kind + "." + name,
				Warning:  true,
				Message:  "has no effect; use " + side + "." + kind + "." + name,
			})
		}
	}
	return problems
}

func (f *flow) checkNames() (problems []connect.Problem) {
	if !f.Config.IsSet("source.cluster.alias") {
		problems = append(problems, connect.Problem{
			Property: "source.cluster.alias",
			Message:  "is missing; set it to a name for the source cluster",
		})
	}
	for _, property := range []string{"source.cluster.alias", "target.cluster.alias"} {
		alias := f.Config.String(property)
		if err := checkName(alias); err != nil {
			problems = append(problems, connect.Problem{Property: property, Message: err.Error()})
		} else if f.separator != "" && strings.Contains(alias, f.separator) && !f.identity {
			problems = append(problems, connect.Problem{
				Property: property, Warning: true,
				Message: fmt.Sprintf(
					"contains the separator %q, so a flow in the opposite direction would copy the remote topics "+
						"back; change replication.policy.separator", f.separator),
			})
		}
	}
	return problems
}

func clusterID(ctx context.Context, cl *kgo.Client) (string, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{}
	resp, err := req.RequestWith(ctx, cl)
	if err != nil || resp.ClusterID == nil {
		return "", err
	}
	return *resp.ClusterID, nil
}

// checkClusters compares the two clusters with the one that receives the records, which the worker
// chooses. The error is a Problem that names an unreachable cluster.
func (f *flow) checkClusters(ctx context.Context) (problems []connect.Problem, _ error) {
	ids := map[string]string{}
	for _, side := range []string{source, target} {
		if err := f.withAdmin(ctx, side, func(ctx context.Context, cl *kgo.Client) (err error) {
			ids[side], err = clusterID(ctx, cl)
			return err
		}); err != nil {
			return nil, connect.Problem{
				Property: side + ".cluster.bootstrap.servers",
				Message:  fmt.Sprintf("cannot connect to %v; check the address and the security properties", err),
			}
		}
	}
	written, err := f.producerCluster(ctx)
	if err != nil {
		return nil, connect.Problem{
			Property: "producer.override.bootstrap.servers",
			Message:  "cannot connect to the cluster that receives the records: " + err.Error(),
		}
	}
	const remedy = "run the connector on a worker of the target cluster, or set producer.override.bootstrap.servers"
	switch {
	case written == "":
	case written == ids[source] && f.remote("topic") == "topic" && f.Config.Original()["transforms"] == "":
		problems = append(problems, connect.Problem{
			Property: "replication.policy.class",
			Message: "the worker produces to the source cluster, so each topic would be copied into itself without end; " +
				remedy,
		})
	case written != ids[target]:
		problems = append(problems, connect.Problem{
			Property: "target.cluster.bootstrap.servers", Warning: true,
			Message: fmt.Sprintf(
				"the records go to cluster %s, to which the worker produces, and not to the target cluster %s; %s",
				written, ids[target], remedy),
		})
	}
	return problems, nil
}

// producerCluster returns the ID of the cluster to which the worker produces the connector's records.
func (f *flow) producerCluster(ctx context.Context) (string, error) {
	opts, err := f.Host.KafkaOptions(f.connection("producer.override."))
	if err != nil {
		return "", err
	}
	cl, err := kgo.NewClient(opts...)
	if err != nil {
		return "", err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, f.Config.Millis("admin.timeout.ms"))
	defer cancel()
	return clusterID(ctx, cl)
}

// requireClusters repeats the checks that depend on the clusters, which validation may have been
// unable to reach.
func (f *flow) requireClusters(ctx context.Context) error {
	problems, err := f.checkClusters(ctx)
	if errors.Is(ctx.Err(), context.Canceled) { // the connector is stopping, which says nothing about the clusters
		return ctx.Err()
	}
	if err = errors.Join(err, connect.Errors(problems)); err != nil {
		return err
	}
	for _, p := range problems {
		f.warn(p.Property, p.Error())
	}
	return nil
}
