package services

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	mongoURLProperty    = "mongodb.connection.string"
	topicCreationPrefix = "topic.creation.default."
)

// qualify returns the name of a table as the connector's filters match it.
func (u *databaseURL) qualify(table string) (string, error) {
	isQualified := strings.Contains(regexp.MustCompile("\"[^\"]*\"|`[^`]*`").ReplaceAllString(table, ""), ".")
	table = strings.NewReplacer(`"`, "", "`", "").Replace(table)
	namespace := u.database
	if u.class == postgresClass {
		namespace = u.schema
	}
	switch {
	case table == "" || strings.Contains(table, "://"): // a second URL must not be printed
		return "", errors.New("expected one URL, followed by the names of tables")
	case isQualified:
		return table, nil
	case namespace == "":
		return "", fmt.Errorf("the URL names no database; add one, or write DATABASE.%s", table)
	}
	return namespace + "." + table, nil
}

// replaceOthers returns a name with _ in place of each character other than ASCII letters, digits and the allowed ones.
func replaceOthers(name, allowed string) string {
	return strings.Map(func(r rune) rune {
		isAlphanumeric := (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z') || (r >= '0' && r <= '9')
		if isAlphanumeric || strings.ContainsRune(allowed, r) {
			return r
		}
		return '_'
	}, name)
}

// defaultName returns the name of the database, given the first table.
func (u *databaseURL) defaultName(table string) string {
	namespace, _, _ := strings.Cut(table, ".")
	return replaceOthers(cmp.Or(u.database, namespace), "-")
}

// captureDefaults returns the config of a new connector, without its connection and its tables. The ID of the cluster
// keeps its slot or replica ID apart from that of another cluster that captures the same database.
func captureDefaults(class, name, clusterID string) map[string]string {
	config := map[string]string{
		"name":            name,
		"connector.class": class,
		"topic.prefix":    name,
		"snapshot.mode":   "when_needed",

		"key.converter":                  jsonConverter,
		"key.converter.schemas.enable":   "true",
		"value.converter":                jsonConverter,
		"value.converter.schemas.enable": "true",
		// Each record repeats its schema.
		"producer.override.compression.type": "zstd",

		topicCreationPrefix + "partitions":         "1",
		topicCreationPrefix + "replication.factor": "-1",
		topicCreationPrefix + "cleanup.policy":     "compact",
		// These apply if the policy is changed.
		topicCreationPrefix + "retention.ms":    "-1",
		topicCreationPrefix + "retention.bytes": "-1",
	}
	hash := crc32.ChecksumIEEE([]byte(clusterID + "/" + name))
	switch class {
	case postgresClass:
		// PostgreSQL's names have 63 bytes.
		slot := fmt.Sprintf("ottla_%.30s_%08x", strings.ToLower(replaceOthers(name, "")), hash)
		config["slot.name"] = slot
		config["publication.name"] = slot
		config["publication.autocreate.mode"] = "filtered"
		config["publish.via.partition.root"] = "true"
		config["ottla.toast.stops.compaction"] = "true"
		config["decimal.handling.mode"] = "precise"
		config["interval.handling.mode"] = "string"
		config["datatype.propagate.source.type"] = ".+[.]BPCHAR"
	case mySQLClass, mariaDBClass:
		const firstID = 1 << 30 // above those that people choose
		config["database.server.id"] = strconv.Itoa(int(firstID + hash%firstID))
		config["schema.history.internal.kafka.topic"] = name + ".schema-history"
		config["include.schema.changes"] = "false"
		config["decimal.handling.mode"] = "precise"
		config["bigint.unsigned.handling.mode"] = "precise"
	}
	return config
}

// includeProperty returns the property that lists the tables.
func includeProperty(class string) string {
	if class == mongoClass {
		return "collection.include.list"
	}
	return "table.include.list"
}

// includeTables adds tables to the filter of a config. A filter ignores case, except for the names in exact.
func includeTables(config map[string]string, tables, exact []string) {
	property := includeProperty(config["connector.class"])
	for _, table := range tables {
		pattern := strings.ReplaceAll(regexp.QuoteMeta(table), ",", `\x2c`)
		exactPattern := "(?-i:" + pattern + ")"
		listed := slices.ContainsFunc(strings.Split(config[property], ","), func(other string) bool {
			return strings.EqualFold(other, pattern) || strings.EqualFold(other, table) || other == exactPattern
		})
		if slices.Contains(exact, table) {
			pattern = exactPattern
		}
		if !listed {
			config[property] = strings.TrimPrefix(config[property]+","+pattern, ",")
		}
	}
}

// serverOf returns what identifies the database that a config captures. It has no secret.
func serverOf(config map[string]string) string {
	if address, isMongo := config[mongoURLProperty]; isMongo {
		u, err := parseDatabaseURL(address, func(string) string { return "" })
		if err != nil {
			return ""
		}
		return u.host
	}
	server := config["database.hostname"] + ":" + config["database.port"] + "/" + config["database.dbname"]
	return strings.TrimSuffix(server, "/")
}

// overridden returns a copy of a config with the chosen properties. An empty value removes one.
func overridden(config, chosen map[string]string) map[string]string {
	config = maps.Clone(config)
	for name, value := range chosen {
		config[name] = value
		if value == "" {
			delete(config, name)
		}
	}
	return config
}
