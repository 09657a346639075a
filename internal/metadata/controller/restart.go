package controller

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/ottlatag"
	"ottla.dev/ottla/internal/metadata/image"
)

// This file decides which replicas of a restarted broker remain eligible leader replicas (KIP-966). Say broker 1 has
// the only complete copy of a partition, and restarts while that disk is not mounted. If the restart cost the replica
// its eligibility, the partition could later continue from an incomplete log, although the records still exist.
//
// Eligibility therefore belongs to a log in a directory, not to its broker. The replica stays eligible, and the
// metadata keeps naming the missing directory, which prevents its election. That ends in one of these ways:
//
//   - The directory returns. The replica can lead, unless a crash has lost writes to it.
//   - The broker reports a usable log in another directory. That log is not eligible.
//   - The ISR reaches min.insync.replicas, or an unclean election happens.

// CompleteDirs holds the log directories that have every record that was acknowledged in them, each with the epoch of
// the broker incarnation that used it last. Kafka's PreviousBrokerEpoch makes the same claim for the whole broker, so
// it is -1 unless it holds for every directory.
type CompleteDirs map[model.UUID]model.BrokerEpoch

// completeDirSize is the size of an entry of ottlatag.CompleteDirs: a directory ID and a big-endian broker epoch.
const completeDirSize = len(model.UUID{}) + 8

// AddTo adds the directories, if there are any, to a registration.
func (dirs CompleteDirs) AddTo(req *kmsg.BrokerRegistrationRequest) {
	if len(dirs) == 0 {
		return
	}
	var value []byte
	ids := slices.SortedFunc(maps.Keys(dirs), model.UUID.Compare)
	for _, id := range ids {
		value = append(value, id[:]...)
		value = binary.BigEndian.AppendUint64(value, uint64(dirs[id]))
	}
	req.UnknownTags.Set(ottlatag.CompleteDirs, value)
}

// readCompleteDirs returns the complete directories of a registration. A directory that the tagged field does not list
// gets the request's PreviousBrokerEpoch.
func readCompleteDirs(req *kmsg.BrokerRegistrationRequest) CompleteDirs {
	dirs := CompleteDirs{}
	for _, id := range req.LogDirs {
		dirs[id] = model.BrokerEpoch(req.PreviousBrokerEpoch)
	}
	req.UnknownTags.Each(func(tag uint32, value []byte) {
		if tag != ottlatag.CompleteDirs {
			return
		}
		for ; len(value) >= completeDirSize; value = value[completeDirSize:] {
			dirs[model.UUID(value)] = model.BrokerEpoch(binary.BigEndian.Uint64(value[len(model.UUID{}):]))
		}
	})
	maps.DeleteFunc(dirs, func(_ model.UUID, epoch model.BrokerEpoch) bool { return epoch < 0 })
	return dirs
}

// uncleanRestart describes the registration of a broker that cannot confirm that all its logs are as its previous
// incarnation left them.
type uncleanRestart struct {
	previous *image.Broker
	dirs     [][16]byte // the log directories of the new incarnation
	complete CompleteDirs
}

// mayHaveLost reports whether the broker's replica of a partition may have lost acknowledged records.
func (u *uncleanRestart) mayHaveLost(p *image.Partition) bool {
	dir := replicaDir(p, u.previous.ID)
	// The metadata does not say which directory has the log, so no directory can vouch for it.
	if reservedDir(dir) {
		return true
	}
	if !slices.Contains(u.dirs, [16]byte(dir)) { // the directory is missing, and is checked when it returns
		return false
	}
	// A complete directory must carry the previous incarnation's epoch, or it could be an old copy. An older epoch is
	// expected only if that incarnation did not use the directory.
	epoch, complete := u.complete[dir]
	returns := !dirOnline(u.previous, dir)
	return !complete || (epoch != u.previous.Epoch && !returns)
}

// replicaDir returns the log directory that the metadata names for a replica, or model.ZeroUUID.
func replicaDir(p *image.Partition, id model.NodeID) model.UUID {
	if i := slices.Index(p.Replicas, id); i >= 0 && i < len(p.Dirs) {
		return p.Dirs[i]
	}
	return model.ZeroUUID
}

// eligibleInMissingDir reports whether a broker's replica could be elected if its log directory returned.
func eligibleInMissingDir(p *image.Partition, b *image.Broker) bool {
	dir := replicaDir(p, b.ID)
	return !reservedDir(dir) && !dirOnline(b, dir) && slices.Contains(slices.Concat(p.ISR, p.ELR, p.LastKnownELR), b.ID)
}
