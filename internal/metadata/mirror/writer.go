package mirror

import (
	"strconv"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
)

// This file defines the client ID that fences a standby's offset commits. One broker copies the source's group offsets,
// with ordinary OffsetCommit requests. Say such a request is delayed while another broker takes over and fails over. It
// would then overwrite the offsets from which the applications continue. So its client ID names the sending broker, and
// the group coordinator can reject it.

const writerPrefix = "__ottla_standby-"

// WriterID returns the client ID with which a broker changes group offsets for its standbys. A group coordinator
// accepts a request with such an ID only if that broker currently coordinates standbys, and all topics in the request
// are mirrors.
func WriterID(broker model.NodeID) string { return writerPrefix + strconv.Itoa(int(broker)) }

// IsWriter reports whether a client ID is the WriterID of any broker.
func IsWriter(clientID string) bool { return strings.HasPrefix(clientID, writerPrefix) }
