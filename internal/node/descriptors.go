package node

import "ottla.dev/ottla/internal/sys/listener"

// descriptors divides the process's limit of open files. A share of 0 means no limit.
//
//	1/4  partition logs
//	1/8  files that are open for a moment, the metadata log, pipes, outgoing connections
//	5/8  accepted connections: the four shares below
//
// Each kind of listener has a share of its own, so that idle connections to one cannot lock
// clients out of another.
type descriptors struct {
	logs       int
	broker     int // all broker listeners together
	controller int // all controller listeners together
	http       int
	throttled  int // connections held open because their address exceeds its connection rate
}

func divideDescriptors(limit int, broker, controller bool) descriptors {
	if limit <= 0 {
		return descriptors{http: listener.MaxConnections}
	}
	conns := limit - 3*(limit/8)
	d := descriptors{
		logs:      limit / 4,
		http:      min(max(conns/16, 1), listener.MaxConnections),
		throttled: min(max(conns/32, 1), 1000),
	}
	conns = max(conns-d.http-d.throttled, 2)
	switch {
	case broker && controller:
		d.controller = max(conns/8, 1)
		d.broker = conns - d.controller
	case broker:
		d.broker = conns
	default:
		d.controller = conns
	}
	return d
}
