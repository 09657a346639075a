package kafkatool

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/kafka/model"
)

// This file has the tools that describe the cluster itself.

// healthCheckWait is how long kafka-broker-api-versions waits for a broker. Kafka's tool tries once.
const healthCheckWait = 3 * time.Second

func (c *call) apiVersions(ctx context.Context) error {
	if err := c.connect(ctx, healthCheckWait); err != nil {
		return err
	}
	meta, err := c.adm.BrokerMetadata(ctx)
	if err != nil {
		return err
	}
	if len(meta.Brokers) == 0 {
		return errors.New("the cluster has no active broker")
	}
	for _, b := range meta.Brokers {
		node := fmt.Sprintf("%s (id: %d rack: %s isFenced: false)",
			net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))), b.NodeID, orNull(b.Rack))
		req := kmsg.NewPtrApiVersionsRequest()
		req.ClientSoftwareName = "ottla"
		req.ClientSoftwareVersion = "1"
		resp, err := req.RequestWith(ctx, c.client.Broker(int(b.NodeID)))
		if err != nil {
			c.printf("%s -> ERROR: %v", node, err)
			continue
		}
		c.printf("%s -> (\n\t%s\n)", node, strings.Join(apiLines(resp.ApiKeys), ",\n\t"))
	}
	return nil
}

func apiLines(keys []kmsg.ApiVersionsResponseApiKey) (lines []string) {
	slices.SortStableFunc(keys, func(a, b kmsg.ApiVersionsResponseApiKey) int {
		return cmp.Compare(a.ApiKey, b.ApiKey)
	})
	kafkaNames := strings.NewReplacer("SASL", "Sasl", "ACLs", "Acls", "SCRAM", "Scram", "ID", "Id",
		"PartitionAssignments", "PartitionReassignments")
	for _, k := range keys {
		versions := strconv.Itoa(int(k.MaxVersion))
		if k.MinVersion != k.MaxVersion {
			versions = fmt.Sprintf("%d to %d", k.MinVersion, k.MaxVersion)
		}
		if req := kmsg.RequestForKey(k.ApiKey); req != nil {
			lines = append(lines, fmt.Sprintf("%s(%d): %s [usable: %d]",
				kafkaNames.Replace(kmsg.NameForKey(k.ApiKey)), k.ApiKey, versions, min(k.MaxVersion, req.MaxVersion())))
		} else {
			lines = append(lines, fmt.Sprintf("UNKNOWN(%d): %s", k.ApiKey, versions))
		}
	}
	return lines
}

func orNull(s *string) string {
	if s == nil {
		return "null"
	}
	return *s
}

const clusterOptions = "bootstrap-server|b= command-config|config|c= id|i= include-fenced-brokers"

func (c *call) cluster(ctx context.Context) error {
	command, err := c.subcommand("cluster-id", "list-endpoints", "unregister")
	if err != nil {
		return err
	}
	id := c.number("id", 32, -1)
	if command == "unregister" && id < 0 {
		return errors.New("argument --id is required")
	}
	if err := c.connect(ctx, 0); err != nil {
		return err
	}
	if command == "unregister" {
		if err = c.admin.UnregisterBroker(ctx, int32(id)); err == nil {
			c.printf("Broker %d is no longer registered.", id)
		}
		return err
	}
	resp, err := c.describeCluster(ctx)
	if err != nil {
		return err
	}
	if command == "cluster-id" {
		c.printf("Cluster ID: %s", resp.ClusterID)
		return nil
	}
	host := 0
	rack := 10
	for _, b := range resp.Brokers {
		host = max(host, len(b.Host))
		rack = max(rack, len(orNull(b.Rack)))
	}
	const format = "%-10v %-*s %-10v %-*s %-10s %-15s"
	c.printf(format, "ID", host, "HOST", "PORT", rack, "RACK", "STATE", "ENDPOINT_TYPE")
	for _, b := range resp.Brokers {
		c.printf(format, b.NodeID, host, b.Host, b.Port, rack, orNull(b.Rack),
			map[bool]string{false: "unfenced", true: "fenced"}[b.IsFenced], "broker")
	}
	return nil
}

func (c *call) describeCluster(ctx context.Context) (*kmsg.DescribeClusterResponse, error) {
	req := kmsg.NewPtrDescribeClusterRequest()
	req.IncludeFencedBrokers = c.has("include-fenced-brokers")
	resp, err := req.RequestWith(ctx, c.client)
	if err != nil {
		return nil, err
	}
	return resp, admin.ResponseError(resp.ErrorCode, resp.ErrorMessage)
}

const quorumOptions = connection + "status replication controller-id|i= controller-directory-id|d= dry-run"

func (c *call) quorum(ctx context.Context) error {
	command, err := c.subcommand("describe", "remove-controller")
	if err != nil {
		return fmt.Errorf("%w; `ottla cluster voter add` adds a controller", err)
	}
	if command == "remove-controller" {
		return c.removeController(ctx)
	}
	if _, err := c.oneOf("status", "replication"); err != nil {
		return err
	}
	if err := c.connect(ctx, 0); err != nil {
		return err
	}
	q, err := c.admin.DescribeQuorum(ctx)
	if err != nil {
		return err
	}
	if c.has("replication") {
		c.printReplication(q)
		return nil
	}
	cluster, err := c.describeCluster(ctx)
	if err != nil || len(q.Voters()) == 0 {
		return cmp.Or(err, admin.ErrNoResult)
	}
	voters := q.Voters()
	leader := voters[0]
	slowest := slices.MaxFunc(voters, func(a, b admin.QuorumReplica) int { return cmp.Compare(a.Lag, b.Lag) })
	lagTime := leader.LastCaughtUp - slowest.LastCaughtUp
	if slowest.LastCaughtUp < 0 && slowest.ID != leader.ID {
		lagTime = -1
	}
	observers := q.Replicas[len(voters):]
	slices.SortStableFunc(voters, func(a, b admin.QuorumReplica) int { return cmp.Compare(a.ID, b.ID) })
	values := []any{
		cluster.ClusterID, q.Leader, q.Epoch, q.HighWatermark, slowest.Lag, lagTime, replicaList(voters),
		replicaList(observers),
	}
	for i, name := range strings.Fields(
		"ClusterId LeaderId LeaderEpoch HighWatermark MaxFollowerLag MaxFollowerLagTimeMs CurrentVoters CurrentObservers",
	) {
		c.printf("%-24s%v", name+":", values[i])
	}
	return nil
}

func replicaList(replicas []admin.QuorumReplica) string {
	var items []string
	for _, r := range replicas {
		item := fmt.Sprintf(`{"id": %d`, r.ID)
		if r.Directory != (model.UUID{}) {
			item += fmt.Sprintf(`, "directoryId": %q`, r.DirectoryID)
		}
		if len(r.Endpoints) > 0 {
			item += `, "endpoints": ["` + strings.Join(r.Endpoints, `", "`) + `"]`
		}
		items = append(items, item+"}")
	}
	return "[" + strings.Join(items, ", ") + "]"
}

func (c *call) printReplication(q *admin.Quorum) {
	rows := [][]string{
		strings.Fields("NodeId DirectoryId LogEndOffset Lag LastFetchTimestamp LastCaughtUpTimestamp Status"),
	}
	for _, r := range q.Replicas {
		rows = append(rows, strings.Fields(fmt.Sprintln(r.ID, r.DirectoryID, r.End, r.Lag, r.LastFetch, r.LastCaughtUp,
			strings.ToUpper(r.Role[:1])+r.Role[1:])))
	}
	widths := columnWidths(rows, make([]int, len(rows[0])))
	for _, row := range rows {
		for i, cell := range row {
			fmt.Fprintf(c.Out, "%-*s\t", widths[i], cell)
		}
		c.printf("")
	}
}

// columnWidths raises the widths to those of the longest cells.
func columnWidths(rows [][]string, widths []int) []int {
	for _, row := range rows {
		for i, cell := range row {
			widths[i] = max(widths[i], len(cell))
		}
	}
	return widths
}

func (c *call) removeController(ctx context.Context) error {
	id := c.number("controller-id", 32, -1)
	directory, err := model.ParseUUID(c.get("controller-directory-id"))
	if id < 0 || err != nil {
		return errors.New("remove-controller requires a valid --controller-id and --controller-directory-id")
	}
	if err := c.connect(ctx, 0); err != nil {
		return err
	}
	verb := "DRY RUN of removing "
	if !c.has("dry-run") {
		if err := c.admin.RemoveVoter(ctx, int32(id), directory); err != nil {
			return err
		}
		verb = "Removed "
	}
	c.printf("%s KRaft controller %d with directory id %s", verb, id, directory)
	return nil
}
