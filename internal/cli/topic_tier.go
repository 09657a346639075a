package cli

import (
	"context"
	"slices"
	"strings"
	"time"

	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/client/admin"
	"ottla.dev/ottla/internal/metadata/status"
	"ottla.dev/ottla/internal/sys/ptr"
	"ottla.dev/ottla/internal/text/human"
)

// tierRow is the state of a tiered partition on its leader. The pointers are null while the leader is loading it.
type tierRow struct {
	Partition    int32         `json:"partition"`
	LocalStart   int64         `json:"local_start"`
	RemoteEnd    *int64        `json:"remote_end"`
	LocalBytes   output.Bytes  `json:"local_bytes"   head:"local"`
	RemoteBytes  *output.Bytes `json:"remote_bytes"  head:"remote"`
	PendingBytes *output.Bytes `json:"pending_bytes" head:"pending"`
	PendingAge   *elapsed      `json:"pending_age_ms" head:"pending_for"`
	Uploads      string        `json:"uploads"`
	Error        string        `json:"error,omitempty" show:"if-set"`
}

// lastPointRow is the cluster's last restore point, which may be older than the topic.
type lastPointRow struct {
	Time human.Timestamp `json:"time"   head:"last_restore_point_of_cluster"`
	Age  elapsed         `json:"age_ms" head:"age"`
}

// addBackups adds the last restore point to the topics that do not opt out of backups.
func addBackups(ctx context.Context, client *admin.Client, topics []topicState) {
	state, known := client.BackupStatus(ctx)
	if !known || state.Last == nil {
		return
	}
	for i := range topics {
		if !topics[i].is("ottla.backup.enable", "false") {
			topics[i].Backup = []lastPointRow{
				{Time: human.Timestamp(state.Last.Time.UnixMilli()), Age: elapsed(state.AgeMs)},
			}
		}
	}
}

// elapsed is a time in milliseconds. Tables show whole seconds.
type elapsed int64

func (e elapsed) String() string {
	return (time.Duration(e) * time.Millisecond).Round(time.Second).String()
}

func newTierRow(p status.Partition) tierRow {
	row := tierRow{
		Partition:  p.Partition,
		LocalStart: p.LocalStart,
		LocalBytes: output.Bytes(p.LocalBytes),
		Uploads:    admin.UploadState(p),
		Error:      p.Error,
	}
	if p.Loaded {
		row.RemoteEnd = new(p.RemoteEnd)
		row.RemoteBytes = new(output.Bytes(p.RemoteBytes))
		row.PendingBytes = new(output.Bytes(p.PendingBytes))
		row.PendingAge = new(elapsed(p.PendingAgeMs))
	}
	return row
}

// is reports whether the topic overrides a boolean config with the given value.
func (t *topicState) is(name, value string) bool {
	return slices.ContainsFunc(t.Configs, func(c configItem) bool {
		return c.Name == name && strings.EqualFold(strings.TrimSpace(ptr.Deref(c.Value)), value)
	})
}

// addTiering adds the state of tiered storage to topics. It sends no request unless one is tiered.
func addTiering(ctx context.Context, client *admin.Client, topics []topicState) error {
	tiered := map[string]*topicState{}
	var names []string
	var leaders []int32
	for i := range topics {
		t := &topics[i]
		if !t.is("remote.storage.enable", "true") {
			continue
		}
		tiered[t.Topic] = t
		names = append(names, t.Topic)
		for _, p := range t.Partitions {
			if p.Leader >= 0 && !slices.Contains(leaders, p.Leader) {
				leaders = append(leaders, p.Leader)
			}
		}
	}
	partitions, err := client.TieredPartitions(ctx, leaders, names...)
	for _, p := range partitions {
		if t := tiered[p.Topic]; t != nil {
			t.Tier = append(t.Tier, newTierRow(p))
		}
	}
	return err
}
