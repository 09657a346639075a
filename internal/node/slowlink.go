package node

import (
	"context"
	"net"
	"syscall"
	"time"

	"ottla.dev/ottla/internal/kafka/config"
	"ottla.dev/ottla/internal/metadata/link"
	"ottla.dev/ottla/internal/metadata/quorum"
	"ottla.dev/ottla/internal/sys/socket"
)

// This file applies the timeouts and buffer sizes that operators raise for slow links. Kafka's
// sample files repeat the defaults, which are fixed buffer sizes, so a default value changes nothing.

// quorumTimeouts returns the configured timeouts of the connections to controllers.
func quorumTimeouts(s *config.Config) quorum.Timeouts {
	changed := func(key config.IntKey) time.Duration {
		if s.IsDefault(string(key)) {
			return 0
		}
		return millis(s.Int(key))
	}
	t := quorum.Timeouts{
		Request: changed(config.ControllerQuorumRequestTimeoutMs),
		Forward: changed(config.ControllerSocketTimeoutMs),
		Backoff: changed(config.ControllerQuorumRetryBackoffMs),
	}
	if s.IsSet(string(config.ControllerQuorumFetchTimeoutMs)) {
		t.Fetch = millis(s.Int(config.ControllerQuorumFetchTimeoutMs))
	}
	if s.IsSet(string(config.SocketConnectionSetupTimeoutMs)) {
		t.Connect = config.Span(s.Long(config.SocketConnectionSetupTimeoutMs), time.Millisecond)
	}
	t.Connect = max(t.Connect, t.Request) // connecting takes at least as many round trips as a request
	return t
}

// slowQuorum reports whether the quorum's timeouts were raised above Kafka's defaults of 2 seconds.
func slowQuorum(s *config.Config) bool {
	t := quorumTimeouts(s)
	return max(t.Fetch, t.Request) > 2*time.Second
}

// bufferSize returns a configured socket buffer size, or 0 to let the kernel size the buffer.
func bufferSize(s *config.Config, key config.IntKey) int {
	if s.IsDefault(string(key)) {
		return 0
	}
	return max(0, int(s.Int(key)))
}

// sizeListener sets the buffer sizes of a listening socket, which accepted sockets inherit.
func (n *Node) sizeListener(l net.Listener) {
	n.sizeBuffer(l, config.SocketSendBufferBytes, syscall.SO_SNDBUF)
	n.sizeBuffer(l, config.SocketReceiveBufferBytes, syscall.SO_RCVBUF)
}

// sizedDial returns a dialer that sets the receive buffer size of replica fetchers.
func (n *Node) sizedDial() link.Dial {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := n.cfg.Dial(ctx, network, addr)
		if err == nil {
			n.sizeBuffer(conn, config.ReplicaSocketReceiveBufferBytes, syscall.SO_RCVBUF)
		}
		return conn, err
	}
}

// sizeBuffer sets a buffer size of a socket, and warns once if the kernel grants less.
func (n *Node) sizeBuffer(conn any, key config.IntKey, option int) {
	size := bufferSize(n.cfg.Settings, key)
	sc, ok := conn.(syscall.Conn)
	if size == 0 || !ok {
		return
	}
	granted := socket.SetBuffer(sc, option, size)
	if granted >= size {
		return
	}
	if _, warned := n.smallBuffers.LoadOrStore(key, true); !warned {
		n.log(wireLogger).Warn("the kernel limits a socket buffer to less than its configured size; "+
			"raise net.core.rmem_max and net.core.wmem_max, or remove the property",
			"property", string(key), "configured", size, "granted", granted)
	}
}
