package ottlatest

import (
	"fmt"
	"maps"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

// nodeProperties returns the properties of each node.
func (o *options) nodeProperties(tb testing.TB) ([]map[string]string, error) {
	tb.Helper()
	if o.nodes < 1 || o.nodes > maxNodes {
		return nil, fmt.Errorf("invalid Nodes(%d): expected 1 to %d", o.nodes, maxNodes)
	}
	addrs, err := reserve(tb, 2*o.nodes)
	if err != nil {
		return nil, fmt.Errorf("reserving ports: %w", err)
	}
	if o.nodes == 1 {
		props := map[string]string{"listeners": "PLAINTEXT://" + addrs[0] + ",CONTROLLER://127.0.0.1:0"}
		maps.Copy(props, o.props)
		if props["log.dirs"] == "" {
			props["log.dirs"] = o.dir
		}
		return []map[string]string{props}, nil
	}
	for _, key := range []string{
		"node.id", "listeners", "advertised.listeners", "log.dirs", "controller.quorum.voters",
	} {
		if o.props[key] != "" {
			return nil, fmt.Errorf("property %s cannot be set with several nodes, because each needs its own value",
				key)
		}
	}
	var voters []string
	for i := range o.nodes {
		voters = append(voters, fmt.Sprintf("%d@%s", i+1, addrs[2*i+1]))
	}
	replicas := min(o.nodes, 3)
	factor := strconv.Itoa(replicas)
	minISR := strconv.Itoa(replicas - 1)
	var all []map[string]string
	for i := range o.nodes {
		props := map[string]string{
			"default.replication.factor": factor, "min.insync.replicas": minISR,
			"offsets.topic.replication.factor":         factor,
			"transaction.state.log.replication.factor": factor, "transaction.state.log.min.isr": minISR,
			"share.coordinator.state.topic.replication.factor": factor, "share.coordinator.state.topic.min.isr": minISR,
		}
		maps.Copy(props, o.props)
		props["node.id"] = strconv.Itoa(i + 1)
		props["controller.quorum.voters"] = strings.Join(voters, ",")
		props["listeners"] = "PLAINTEXT://" + addrs[2*i] + ",CONTROLLER://" + addrs[2*i+1]
		props["log.dirs"] = filepath.Join(o.dir, "node-"+strconv.Itoa(i+1))
		all = append(all, props)
	}
	return all, nil
}

// reserve returns free loopback addresses. On Linux, a socket stays bound to each until the test ends,
// without listening: the kernel then gives the port to no other socket while its node is stopped, but
// the node can still bind it.
func reserve(tb testing.TB, n int) (addrs []string, err error) {
	tb.Helper()
	var sockets []int
	release := func() {
		for _, fd := range sockets {
			_ = syscall.Close(fd)
		}
	}
	if runtime.GOOS == "linux" {
		tb.Cleanup(release)
	} else {
		defer release()
	}
	for range n {
		syscall.ForkLock.RLock()
		fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
		if err == nil {
			syscall.CloseOnExec(fd)
		}
		syscall.ForkLock.RUnlock()
		if err != nil {
			return nil, err
		}
		sockets = append(sockets, fd)
		if err := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err != nil {
			return nil, err
		}
		if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
			return nil, err
		}
		bound, err := syscall.Getsockname(fd)
		if err != nil {
			return nil, err
		}
		addrs = append(addrs, "127.0.0.1:"+strconv.Itoa(bound.(*syscall.SockaddrInet4).Port))
	}
	return addrs, nil
}
