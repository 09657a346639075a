package connectcmd

import (
	"strings"
	"time"
)

// The properties of the Iceberg sink that `connect capture` and `topic table` set.
const (
	IcebergSinkClass    = "org.apache.iceberg.connect.IcebergSinkConnector"
	UpsertProperty      = "iceberg.tables.upsert-mode-enabled"
	PartitionByProperty = "iceberg.tables.default-partition-by"
	IntervalProperty    = "iceberg.control.commit.interval-ms"
	BranchProperty      = "iceberg.tables.default-commit-branch"
	CatalogPrefix       = "iceberg.catalog."
)

// DefaultCommitInterval is how often an Iceberg sink commits if a command has created it.
const DefaultCommitInterval = 5 * time.Second

// IsTrue reports whether the value of a boolean property is true.
func IsTrue(value string) bool { return strings.EqualFold(value, "true") }

// JSONConverter is the class name of Kafka Connect's converter for JSON.
const JSONConverter = "org.apache.kafka.connect.json.JsonConverter"
