package configcheck

import (
	"fmt"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/text/finding"
)

// A retention below these limits is more often a number in the wrong unit than a wish: 30 days in seconds are 43
// minutes in milliseconds. No segment is as small as the limit for bytes.
const (
	suspectMs    = 3_600_000
	suspectBytes = 1_000_000
)

// checkSmallLimits finds a wrong unit also where no records exist yet, as in a new topic or a properties file.
func (r *report) checkSmallLimits(e edit) {
	for _, small := range []struct {
		key     string
		suspect float64
		kept    string
	}{
		{retentionMs, suspectMs, "records"},
		{retentionBytes, suspectBytes, "records"},
		{backupMs, suspectMs, "restore points"},
	} {
		name := e.names[small.key]
		if name == "" || !e.differs(small.key) || e.After.limit(small.key, unlimited) >= small.suspect {
			continue
		}
		if small.key == backupMs || e.After.hasPolicy("delete", true) {
			r.add(finding.Warn, name, "%s keeps only %s of %s; check its unit",
				name, readable(small.key, e.After[small.key]), small.kept)
		}
	}
}

// checkRetentionApplies finds a limit that frees no disk space, or less than an operator with a full disk expects.
func (r *report) checkRetentionApplies(e edit, c Change) {
	for _, key := range []string{retentionMs, retentionBytes} {
		name := e.names[key]
		_, isSet := c.After[name]
		limit := e.After.limit(key, unlimited)
		switch {
		case !isSet || limit == unlimited:
		case !e.After.hasPolicy("delete", true):
			if c.Level == config.TopicLevel {
				r.add(finding.Note, name, "%s has no effect, because cleanup.policy does not include delete", name)
			}
		case key == retentionBytes && limit < e.After.limit(segmentBytes, 0):
			remedy := "lower " + nameAt(c.Level, segmentBytes) + " too"
			topic := "TOPIC"
			if c.Level == config.TopicLevel {
				topic = c.Name
			}
			if !c.Creates {
				remedy += fmt.Sprintf(". That affects only new segments; to free space now, lower %s, "+
					"or delete all records with %s",
					nameAt(c.Level, retentionMs), finding.Ottla("topic delete-records %s --before latest", topic))
			}
			r.add(finding.Note, name, "a partition can exceed %s by a whole segment of %s; %s",
				name, readable(segmentBytes, e.After[segmentBytes]), remedy)
		}
	}
}
