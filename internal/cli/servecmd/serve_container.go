package servecmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/security/sasl"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file does what the start scripts of Kafka's container images do before they start a broker.

// The default log directories of Ottla's image, Confluent's and Bitnami's.
const (
	ottlaDataDir     = "/data"
	confluentDataDir = "/var/lib/kafka/data"
	bitnamiDataDir   = "/bitnami/kafka/data"
)

// containerLogDir returns the default log directory in a container. Each image has its own, so it
// is the one that has data, or else the one on a volume that the user mounted, or else that of the
// image for which the variables were written.
func containerLogDir(fsys vfs.FS, bitnami, forKafka bool) string {
	usual := ottlaDataDir
	if bitnami {
		usual = bitnamiDataDir
	} else if forKafka {
		usual = confluentDataDir
	}
	dirs := []string{
		usual, ottlaDataDir, confluentDataDir, bitnamiDataDir, "/tmp/kafka-logs", "/tmp/kraft-combined-logs",
		"/ottla-data",
	}
	for _, dir := range dirs {
		if _, err := fsys.Stat(filepath.Join(dir, format.MetaName)); err == nil {
			return dir
		}
	}
	return cmp.Or(readMounts().firstMounted(dirs), usual)
}

// containerLogLevel returns the level in KAFKA_LOG4J_ROOT_LOGLEVEL.
func containerLogLevel() slog.Level {
	switch strings.ToUpper(os.Getenv("KAFKA_LOG4J_ROOT_LOGLEVEL")) {
	case "ALL", "TRACE", "DEBUG":
		return slog.LevelDebug
	case "WARN":
		return slog.LevelWarn
	case "ERROR", "FATAL", "OFF":
		return slog.LevelError
	}
	return slog.LevelInfo
}

// keepsClusterID reports whether the ID in formatted log directories wins over CLUSTER_ID. Testcontainers for Go sets
// that variable, but formats the directories with a random ID. That works in Kafka's images, where only one step of the
// start script reads the variable. The scripts in deploy/image report that the step was left out.
func keepsClusterID(h command.Host) bool {
	return h.AsKafkaScript || os.Getenv("OTTLA_KEEP_CLUSTER_ID") == "true"
}

// formatFromEnvironment formats a new node's log directories with the cluster ID, the initial
// controllers and the users in the environment. If any directory is formatted, it only checks the
// cluster ID, so that the node can still detect a missing disk.
func formatFromEnvironment(s *config.Config, env *config.Environment, keepID bool, log *slog.Logger) error {
	id := model.ClusterID(env.ClusterID)
	for _, path := range LogDirPaths(s) {
		meta, err := format.PeekMeta(vfs.OS(), path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err == nil && id != "" && meta.ClusterID != id && !env.Bitnami: // Bitnami's image keeps the stored ID
			if keepID {
				log.Warn("CLUSTER_ID is ignored, because the log directory was formatted with another ID",
					"log_dir", path, "cluster_id", meta.ClusterID)
				return nil
			}
			return fmt.Errorf(
				"cluster ID mismatch: CLUSTER_ID is %s, but %s belongs to cluster %s; correct the variable, or use an empty volume",
				id, path, meta.ClusterID)
		default:
			return nil // the node reports any error
		}
	}
	begin := quorumBootstrap{settings: s}
	if s.IsController() {
		begin.initial = env.InitialControllers
		if len(s.Voters()) > 0 {
			begin.initial = "" // Bitnami's image accepts both, with the same controllers
		}
		for _, u := range env.Users {
			begin.users = append(begin.users,
				sasl.NewCredential(u.Mechanism, u.Password, sasl.NewSalt(), sasl.MinIterations).
					Record(u.Name, u.Mechanism))
		}
	}
	switch {
	case id != "":
	case len(begin.users) == 0 && begin.initial == "":
		return nil // the node generates an ID, or gets it from the controllers
	case len(s.Voters()) > 1 || len(s.BootstrapServers()) > 1 || strings.Contains(begin.initial, ","):
		return errors.New(
			"KAFKA_CLUSTER_ID is not set; with SCRAM users or KAFKA_INITIAL_CONTROLLERS, set it to the same value on all controllers")
	default:
		id = model.ClusterID(model.RandomUUID(randomUint64).String())
	}
	if err := begin.check(); err != nil {
		return fmt.Errorf("KAFKA_INITIAL_CONTROLLERS: %w", err)
	}
	log.Info("formatting the log directories", "cluster_id", id, "scram_credentials", len(begin.users))
	return formatLogDirs(command.Host{Out: io.Discard}, &begin, id, true)
}

// becomeDataOwner makes a process that runs as root continue as the user who owns the data: 1000
// for the apache/kafka and Confluent images, and 1001 for Bitnami's. Those images can then still
// use the volume. The process remains root if that user could not use the node's files.
func becomeDataOwner(s *config.Config, log *slog.Logger) error {
	if os.Geteuid() != 0 {
		return nil
	}
	uid, gid := OwnerOf(filepath.Join(s.MetadataLogDir(), format.MetaName))
	if uid == 0 {
		return nil
	}
	if syscall.Setgroups([]int{0}) != nil || syscall.Setregid(gid, gid) != nil || syscall.Setreuid(uid, 0) != nil {
		return nil // the container lacks the capabilities
	}
	// access(2) checks the permissions of the real user, while the effective user is still root.
	for path, mode := range neededFiles(s) {
		if err := syscall.Access(path, mode); errors.Is(err, fs.ErrPermission) {
			log.Warn("running as root, because the owner of the log directory cannot use a file",
				"uid", uid, "file", path)
			return errors.Join(syscall.Setreuid(0, 0), syscall.Setregid(0, 0))
		}
	}
	log.Info("running as the owner of the log directory", "uid", uid, "gid", gid)
	return syscall.Setuid(uid)
}

// existing returns path or its nearest ancestor that exists.
func existing(path string) (string, fs.FileInfo) {
	for {
		info, err := os.Stat(path)
		if err == nil || path == filepath.Dir(path) {
			return path, info
		}
		path = filepath.Dir(path)
	}
}

// OwnerOf returns the owner of path or, if path does not exist, of its nearest existing parent.
func OwnerOf(path string) (uid, gid int) {
	if _, info := existing(path); info != nil {
		if st, ok := info.Sys().(*syscall.Stat_t); ok {
			return int(st.Uid), int(st.Gid)
		}
	}
	return 0, 0
}

// neededFiles returns the paths that a node opens after loading its configuration, with the modes
// of access(2).
func neededFiles(s *config.Config) map[string]uint32 {
	const (
		read  = 4
		write = 2
	)
	files := make(map[string]uint32)
	for _, dir := range LogDirPaths(s) {
		parent, _ := existing(dir)
		files[parent] = read | write
		entries, _ := os.ReadDir(dir) // the node reports any error
		for _, e := range entries {
			if format.IsClutter(e.Name()) {
				continue
			}
			path := filepath.Join(dir, e.Name())
			files[path] = read | write
			inner, _ := os.ReadDir(path) // an earlier run as root may have added segments
			for _, e := range inner {
				files[filepath.Join(path, e.Name())] = read | write
			}
		}
	}
	for key, val := range s.Static() {
		if strings.HasSuffix(key, "store.location") {
			files[val] = read
		}
	}
	for _, path := range s.Keytabs() {
		files[path] = read
	}
	return files
}
