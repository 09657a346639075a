package compat_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"ottla.dev/ottla/internal/test/process"
	"ottla.dev/ottla/internal/test/testbed"
)

// A javaClass is a class with a main method, and the jars that it needs. All classes with the same
// jars share one JVM (java/Host.java), because starting one takes a second and the tests run
// hundreds of commands.
type javaClass struct {
	jars string // class path of the JVM
	own  string // the jar or directory whose classes are reloaded for each run
	name string

	// alone runs the class in its own JVM. It is needed for classes that exit the JVM or rely on
	// shutdown hooks.
	alone bool
}

// jvms are the Java processes of this run, by class path.
type jvms struct {
	mu      sync.Mutex
	started map[string]func() (*jvm, error)
}

// A jvm is a long-running Java process that executes java/Host.java, which runs other classes' main
// methods on request.
type jvm struct {
	cmd  *exec.Cmd
	addr string
}

// of returns the JVM for a class path, starting it on first use.
func (js *jvms) of(t *testing.T, path string) *jvm {
	t.Helper()
	java := java(t)
	classes := compiled(t, "Host", path)
	logConfig := repoFile(t, "java/log4j2.xml")
	js.mu.Lock()
	start, ok := js.started[path]
	if !ok {
		start = sync.OnceValues(func() (*jvm, error) { return startJVM(java, classes, path, logConfig) })
		if js.started == nil {
			js.started = map[string]func() (*jvm, error){}
		}
		js.started[path] = start
	}
	js.mu.Unlock()
	j, err := start()
	if err != nil {
		t.Fatal(err)
	}
	return j
}

func (js *jvms) close() {
	js.mu.Lock()
	defer js.mu.Unlock()
	for _, start := range js.started {
		if j, err := start(); err == nil {
			_ = j.cmd.Process.Kill()
			_ = j.cmd.Wait()
		}
	}
}

// compiled returns the directory of a class of java/, compiled against a class path.
func compiled(t *testing.T, class, classPath string) string {
	t.Helper()
	javac, err := filepath.EvalSymlinks(testbed.Program(t, "javac")) // the real path names the JDK's version
	if err != nil {
		t.Fatal(err)
	}
	source := filepath.Join("java", class+".java")
	key := sha256.Sum256([]byte(javac + classPath + testbed.Reads(t, source)))
	return installed(t, fmt.Sprintf("classes/%s-%x", class, key[:8]), func(dir string) error {
		_, err := try(javac, "-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC", "-d", dir, "-cp", classPath, source)
		return err
	})
}

func startJVM(java, classes, path, logConfig string) (*jvm, error) {
	log, err := os.CreateTemp("", "ottla-jvm-")
	if err != nil {
		return nil, err
	}
	defer os.Remove(log.Name()) // it is read only if the JVM does not start
	defer log.Close()
	cmd := exec.Command(
		// The commands are short, so the optimizing compiler would cost more time than it saves.
		java, "-Xmx768m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Dlog4j2.configurationFile="+logConfig,
		// Log4j's direct encoders write a line in two steps, so the output of one command could
		// receive log output from a concurrent command.
		"-Dlog4j2.enable.direct.encoders=false",
		"-cp", classes+string(os.PathListSeparator)+path, "Host",
	)
	process.DieWithParent(cmd)
	cmd.Stderr = log
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	port, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		said, _ := os.ReadFile(log.Name())
		return nil, fmt.Errorf("java/Host.java did not start: %w, %v\n%s", err, cmd.Wait(), said)
	}
	return &jvm{cmd, net.JoinHostPort("127.0.0.1", strings.TrimSpace(port))}, nil
}

// A javaError reports that a class's main method failed.
type javaError struct {
	class string
	code  int32
}

func (e javaError) Error() string { return fmt.Sprintf("%s ended with %d", e.class, e.code) }

// call runs the class and streams its output to out and err.
func (c javaClass) call(t *testing.T, stdin string, out, err io.Writer, args ...string) error {
	t.Helper()
	if c.alone {
		return c.callAlone(t, stdin, out, err, args...)
	}
	conn, e := net.Dial("tcp", run.java.of(t, c.jars).addr)
	if e != nil {
		return e
	}
	defer conn.Close()
	if e := conn.SetDeadline(time.Now().Add(longest)); e != nil {
		return e
	}
	words := append([]string{c.own, c.name, stdin}, args...)
	ask := binary.BigEndian.AppendUint32(nil, uint32(len(words)))
	for _, w := range words {
		ask = append(binary.BigEndian.AppendUint32(ask, uint32(len(w))), w...)
	}
	if _, e := conn.Write(ask); e != nil {
		return e
	}
	for r := bufio.NewReaderSize(conn, 1<<16); ; {
		var head struct {
			Kind byte
			N    int32 // length of the chunk, or the exit code
		}
		if e := binary.Read(r, binary.BigEndian, &head); e != nil {
			return fmt.Errorf("%s: the Java process broke off: %w", c.name, e)
		}
		switch head.Kind {
		case 0:
			if head.N != 0 {
				return javaError{c.name, head.N}
			}
			return nil
		case 1:
			_, e = io.CopyN(out, r, int64(head.N))
		default:
			_, e = io.CopyN(err, r, int64(head.N))
		}
		if e != nil {
			return e
		}
	}
}

// callAlone is like call, but starts a new JVM.
func (c javaClass) callAlone(t *testing.T, stdin string, out, err io.Writer, args ...string) error {
	t.Helper()
	command := append(c.process(t), args...)
	ctx, cancel := context.WithTimeout(context.Background(), longest)
	defer cancel()
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	process.DieWithParent(cmd)
	cmd.Stdout = out
	cmd.Stderr = err
	if stdin != "" {
		in, e := os.Open(stdin)
		if e != nil {
			return e
		}
		defer in.Close()
		cmd.Stdin = in
	}
	e := cmd.Run()
	if ended := (*exec.ExitError)(nil); errors.As(e, &ended) && ended.Exited() {
		return javaError{c.name, int32(ended.ExitCode())}
	}
	return e
}

// process returns the command line that runs the class in its own JVM.
func (c javaClass) process(t *testing.T) []string {
	t.Helper()
	return []string{
		java(t), "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1",
		"-Dlog4j2.configurationFile=" + repoFile(t, "java/log4j2.xml"),
		"-cp", c.own + string(os.PathListSeparator) + c.jars, c.name,
	}
}

// try runs the class and returns its stdout. On failure, the error includes the end of its output.
func (c javaClass) try(t *testing.T, args ...string) (string, error) {
	t.Helper()
	var out, both bytes.Buffer
	if err := c.call(t, "", io.MultiWriter(&out, &both), &both, args...); err != nil {
		said := strings.TrimSpace(both.String())
		return out.String(), fmt.Errorf("%s %s: %w\n%s", c.name, strings.Join(args, " "), err,
			said[max(0, len(said)-4000):])
	}
	return out.String(), nil
}

// run runs the class and returns its stdout. It fails the test if the class fails.
func (c javaClass) run(t *testing.T, args ...string) string {
	t.Helper()
	out, err := c.try(t, args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// combinedOutput runs the class, ignores its exit code, and returns its stdout and stderr.
func (c javaClass) combinedOutput(t *testing.T, stdin string, args ...string) string {
	t.Helper()
	var both bytes.Buffer
	var ended javaError
	if err := c.call(t, stdin, &both, &both, args...); err != nil && !errors.As(err, &ended) {
		t.Errorf("%s %s: %v", c.name, strings.Join(args, " "), err)
	}
	return both.String()
}

// kafkaTool returns one of Apache Kafka's command-line tools, by its class name in
// org.apache.kafka.tools.
func kafkaTool(t *testing.T, name string) javaClass {
	t.Helper()
	path := jars(t, "kafka-tools", toolsVersion)
	own := filepath.Join(filepath.Dir(path), "kafka-tools-"+toolsVersion+".jar")
	// In the shared JVM, each such client would keep reconnecting to its stopped broker, and slow all later tests.
	leaksClient := name == "TransactionsCommand"
	return javaClass{
		jars:  path,
		own:   own,
		name:  "org.apache.kafka.tools." + name,
		alone: leaksClient || strings.HasPrefix(name, "Verifiable"),
	}
}
