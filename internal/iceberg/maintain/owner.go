package maintain

import (
	"strings"

	"ottla.dev/ottla/internal/iceberg"
)

// PropertyCreated is true in the tables that the sink has created.
const PropertyCreated = "ottla.created"

// tableBucketSuffix ends the name of the bucket that Amazon S3 Tables gives each table.
const tableBucketSuffix = "--table-s3"

// TableDefaults returns properties for a new table that will get frequent commits.
func TableDefaults() map[string]string {
	return map[string]string{
		PropertyCreated:                   "true",
		iceberg.PropertyDeleteOldMetadata: "true",
		iceberg.PropertyPreviousVersions:  "10",
		iceberg.PropertyManifestsToMerge:  "16",
	}
}

// Created reports whether the sink has created a table. configured has the properties that the connector's
// configuration adds to TableDefaults.
func Created(m *iceberg.Metadata, configured map[string]string) bool {
	if _, stated := m.Properties[PropertyCreated]; stated {
		return m.BoolProperty(PropertyCreated, false)
	}
	// A table that the sink has created may lack PropertyCreated. It then has these two values, neither of which is
	// Iceberg's default. A configured value proves nothing, because Apache's sink would have set it too.
	signature := map[string]string{iceberg.PropertyPreviousVersions: "10", iceberg.PropertyManifestsToMerge: "16"}
	proven := false
	for name, value := range signature {
		replacement, replaced := configured[name]
		if replaced {
			value = replacement
		}
		if m.Properties[name] != value {
			return false
		}
		proven = proven || !replaced
	}
	return proven
}

// MayExpire reports whether the sink is responsible for the history of a table. It is not for that of another
// engine's table, unless the table has PropertyMaxSnapshots.
func MayExpire(m *iceberg.Metadata, configured map[string]string) bool {
	return m.Properties[PropertyMaxSnapshots] != "" || Created(m, configured)
}

func collectsGarbage(m *iceberg.Metadata) bool { return m.BoolProperty(propertyGC, true) }

// removesFiles is false in Amazon S3 Tables, which removes unreferenced files itself, and has no requests to list
// or delete objects.
func removesFiles(m *iceberg.Metadata) bool {
	rest, inS3 := strings.CutPrefix(m.Location, "s3://")
	bucket, _, _ := strings.Cut(rest, "/")
	isTableBucket := inS3 && strings.HasSuffix(bucket, tableBucketSuffix)
	return collectsGarbage(m) && !isTableBucket
}
