package format

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file reads and writes two files that describe a whole log directory. meta.properties names the cluster and the
// node that own the directory, so that a node rejects a disk that was mounted in the wrong place. .kafka_cleanshutdown
// exists only after a clean shutdown, and lets the next start skip recovery. Both have Apache Kafka's formats, so that
// a directory can move between Kafka and Ottla.

// Meta is a log directory's identity, from meta.properties.
type Meta struct {
	Version     int // format version of meta.properties: 1
	ClusterID   model.ClusterID
	NodeID      model.NodeID
	DirectoryID model.UUID
	// Fenced keeps Apache Kafka from starting on a directory that Ottla has taken over in a migration. It is stored as
	// a version that Kafka cannot parse.
	Fenced bool
}

// fencedVersion is the version of a fenced meta.properties. Apache Kafka prints it in its error.
const fencedVersion = "1-taken-over-by-ottla"

// PeekMeta reads a log directory's identity without opening the directory. It returns
// fs.ErrNotExist if there is no meta.properties.
func PeekMeta(fsys vfs.FS, path string) (Meta, error) {
	text, err := vfs.ReadFile(fsys, filepath.Join(path, MetaName), MaxMeta)
	if err != nil {
		return Meta{}, fmt.Errorf("log directory %s: %w", path, err)
	}
	m, err := ParseMeta(text)
	if err != nil {
		return Meta{}, fmt.Errorf("log directory %s: %s: %w", path, MetaName, err)
	}
	return m, nil
}

// ParseMeta decodes version 1 of meta.properties.
func ParseMeta(text []byte) (Meta, error) {
	var m Meta
	p, err := config.ParseProperties(text)
	if err != nil {
		return m, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	if v := p["version"]; v == "0" {
		return m, fmt.Errorf(
			"%w: version is 0: the directory belongs to a ZooKeeper-based Kafka broker; migrate that cluster to KRaft with Kafka 3.9 first",
			ErrForeign)
	} else if v != "1" && v != fencedVersion {
		return m, fmt.Errorf("%w: version is %q, only 1 is supported", ErrCorrupt, v)
	}
	m.Version = 1
	m.Fenced = p["version"] == fencedVersion
	if m.ClusterID = model.ClusterID(p["cluster.id"]); m.ClusterID == "" || !utf8.ValidString(p["cluster.id"]) {
		return m, fmt.Errorf("%w: invalid cluster.id %q", ErrCorrupt, m.ClusterID)
	}
	node, err := strconv.ParseInt(p["node.id"], 10, 32)
	if err != nil || node < 0 {
		return m, fmt.Errorf("%w: node.id %q is not a non-negative integer", ErrCorrupt, p["node.id"])
	}
	m.NodeID = model.NodeID(node)
	// Kafka before 3.7 wrote no directory.id. It is added when the log directory is opened.
	if id := p["directory.id"]; id != "" {
		if m.DirectoryID, err = model.ParseUUID(id); err != nil {
			return m, fmt.Errorf("%w: directory.id: %w", ErrCorrupt, err)
		}
	}
	return m, nil
}

// AppendMeta encodes meta.properties, including the comment lines that Java's Properties writes.
func AppendMeta(dst []byte, m Meta, now time.Time) []byte {
	comment := ""
	version := "1"
	if m.Fenced {
		comment = "Apache Kafka must not open this directory until `ottla migrate back` has released it."
		version = fencedVersion
	}
	return fmt.Appendf(dst, "#%s\n#%s\ncluster.id=%s\ndirectory.id=%s\nnode.id=%d\nversion=%s\n",
		comment,
		now.UTC().Format("Mon Jan 02 15:04:05 MST 2006"),
		config.EscapeValue(string(m.ClusterID)),
		m.DirectoryID,
		m.NodeID,
		version)
}

// cleanShutdown is the content of .kafka_cleanshutdown: the broker with this epoch closed the log
// directory cleanly.
type cleanShutdown struct {
	Version     int               `json:"version"`
	BrokerEpoch model.BrokerEpoch `json:"brokerEpoch"`
}

// ReadClean reports whether the log directory was closed cleanly, and returns the epoch of the
// broker that closed it, or -1 if unknown (older Kafka versions write an empty file).
func ReadClean(fsys vfs.FS, path string) (clean bool, epoch model.BrokerEpoch, err error) {
	text, err := vfs.ReadFile(fsys, filepath.Join(path, CleanName), MaxMeta)
	if errors.Is(err, fs.ErrNotExist) {
		return false, -1, nil
	}
	if err != nil {
		return false, -1, err
	}
	c := cleanShutdown{BrokerEpoch: -1}
	if strings.TrimSpace(string(text)) != "" && json.Unmarshal(text, &c) != nil {
		c.BrokerEpoch = -1 // the file's existence alone marks a clean shutdown
	}
	return true, c.BrokerEpoch, nil
}

// AppendClean encodes .kafka_cleanshutdown.
func AppendClean(dst []byte, epoch model.BrokerEpoch) []byte {
	return fmt.Appendf(dst, `{"version":0,"brokerEpoch":%d}`, epoch)
}

// MaxMeta limits the bytes read from small metadata files such as meta.properties.
const MaxMeta = 64 << 10
