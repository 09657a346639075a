package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"ottla.dev/ottla/internal/cli/command"
	"ottla.dev/ottla/internal/cli/kafkatool"
	"ottla.dev/ottla/internal/cli/output"
	"ottla.dev/ottla/internal/cli/servecmd"
	"ottla.dev/ottla/internal/client"
	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/kafka/feature"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/build"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file connects package kafkatool to the command line.

// kafkaTool returns the name and the arguments of the Kafka script that the program is invoked as:
// through a link such as kafka-topics.sh, or with that name as its first argument.
func kafkaTool(h command.Host) (name string, args []string) {
	if name = filepath.Base(h.Program); isKafkaScript(name) {
		return name, h.Args
	}
	if len(h.Args) > 0 && strings.HasPrefix(h.Args[0], "kafka-") {
		return h.Args[0], h.Args[1:]
	}
	return "", nil
}

// isKafkaScript also accepts the scripts that Ottla does not provide, so that a link with such a name
// fails instead of running as ottla.
func isKafkaScript(name string) bool {
	return strings.HasPrefix(name, "kafka-") || strings.HasPrefix(name, "zookeeper-") ||
		slices.Contains(
			[]string{"connect-distributed", "connect-standalone", "connect-mirror-maker", "connect-plugin-path"},
			strings.TrimSuffix(name, ".sh"),
		)
}

func runKafkaTool(ctx context.Context, h command.Host, name string, args []string) int {
	h.Program = "ottla"
	in, isFile := h.In.(*os.File)
	release, _, _ := strings.Cut(feature.MetadataVersionName(feature.MetadataLatest), "-")
	env := kafkatool.Env{
		In:  &lazyReader{open: func() io.Reader { return command.CancelableReader(ctx, h.In) }},
		Out: h.Out, Err: h.Err, Terminal: isFile && output.IsTerminal(in) && output.IsTerminal(h.Out),
		Version: fmt.Sprintf("%s.0 (Ottla %s)", release, build.Name()),
		Connect: func(servers, file string, overrides []string) (kafkatool.Cluster, error) {
			return connectKafkaTool(h, servers, file, overrides)
		},
		Detach:     func(args ...string) error { return detach(h, args...) },
		Properties: readProperties, LogDirs: describeLogDirs,
		Ottla: func(ctx context.Context, out io.Writer, args ...string) error {
			inner := h
			inner.Out = out
			inner.Args = args
			inner.AsKafkaScript = true
			return execute(ctx, inner)
		},
	}
	return kafkatool.Run(ctx, env, name, args)
}

// lazyReader opens its source at the first read, so that a tool that needs no input leaves it to the
// calling script.
type lazyReader struct {
	open func() io.Reader
	r    io.Reader
}

func (l *lazyReader) Read(p []byte) (int, error) {
	if l.r == nil {
		l.r = l.open()
	}
	return l.r.Read(p)
}

// connectKafkaTool ignores profiles and Ottla's environment variables, like Kafka's tools.
func connectKafkaTool(h command.Host, servers, file string, overrides []string) (kafkatool.Cluster, error) {
	c := &command.Cluster{
		Servers:   servers,
		Config:    file,
		Overrides: overrides,
		Timeout:   30 * time.Second,
		Changed:   func(string) bool { return true },
		Network:   func() client.Dial { return h.Dial },
	}
	resolved, err := c.Resolve()
	if err != nil {
		return kafkatool.Cluster{}, err
	}
	return kafkatool.Cluster{Properties: resolved.Props, Client: c.Client, Explain: c.Explain, Repeats: &c.Repeats}, nil
}

func readProperties(file string) (map[string]string, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	return config.ParseProperties(text)
}

func describeLogDirs(file string) (dirs []kafkatool.LogDir, err error) {
	s, err := servecmd.StorageSettings(&servecmd.SettingsSource{File: file, Env: servecmd.InContainer()})
	if err != nil {
		return nil, err
	}
	for _, path := range servecmd.LogDirPaths(s) {
		_, err := os.Stat(path)
		d := kafkatool.LogDir{Path: path, Exists: err == nil, Metadata: path == s.MetadataLogDir()}
		if meta, err := format.PeekMeta(vfs.OS(), path); err == nil {
			d.Meta = &meta
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		dirs = append(dirs, d)
	}
	return dirs, nil
}

// detach runs a command in a new session, with its output in the file that Kafka's script uses.
func detach(h command.Host, args ...string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	dir := cmp.Or(os.Getenv("LOG_DIR"), "logs")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("%w; set LOG_DIR to a directory for the node's output", err)
	}
	log, err := os.OpenFile(filepath.Join(dir, "kafkaServer.out"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := &exec.Cmd{
		Path:        program,
		Args:        append([]string{"ottla"}, args...),
		Stdout:      log,
		Stderr:      log,
		SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	fmt.Fprintf(h.Err, "started process %d, which writes to %s\n", cmd.Process.Pid, log.Name())
	return cmd.Process.Release()
}
