package api

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/config"
)

// A request has two size limits. The first applies to its frame, before the body is read. That alone would not protect
// the node's memory: a list of empty names takes a few bytes for each name on the wire, but a whole struct for each
// once decoded. So the second limit applies to an estimate of the decoded size. A request above either limit closes its
// connection.

// maxSmall is the size limit, in bytes, for requests that are never legitimately larger: a Fetch of
// the metadata log, which names one partition, and any request for an unsupported API.
const maxSmall = 64 << 10

// Estimated memory per partition of a Fetch request, in bytes. fetchPartMemory covers the parsed
// entry, its state while it is served and its share of the response. forgetPartMemory is for a
// partition that the request removes from its session.
const (
	fetchPartMemory  = 384
	forgetPartMemory = 64
)

// MaxRequest returns the largest frame accepted for a request, in bytes. A malicious request can
// decode to 96 times its size, so the decoded size has a separate limit; see checkDecoded.
func (s *Server) MaxRequest(key, _ int16) int64 {
	if s.offered(key) == nil || key == int16(kmsg.Fetch) && s.cfg.OnController {
		return maxSmall
	}
	return int64(s.cfg.Settings.Int(config.SocketRequestMaxBytes))
}

// checkDecoded returns an error if a request of size bytes needs too much memory once decoded.
func (s *Server) checkDecoded(key kmsg.Key, size int, memory int64) error {
	if memory <= s.maxDecoded {
		return nil
	}
	err := fmt.Errorf("request too large: %s of %d bytes needs %d bytes or more once decoded, the limit is %d (%s)",
		key.Name(), size, memory, s.maxDecoded, config.OttlaRequestMaxDecodedBytes)
	// The client sees only a closed connection, so the log must give the cause. The warning is rate-limited, because
	// the client will retry.
	s.oversized.Do(func() { s.cfg.Log.Warn("closing connection after an oversized request", "error", err) })
	return err
}
