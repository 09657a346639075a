package dump

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"strings"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// This file prints a controller's Raft log and its election state for `ottla dump`.
//
// The Raft log uses the segment format, with one record for each Raft entry. The value of such a record holds whole
// batches of metadata records, so printing it as an ordinary record would show only binary data. The printer decodes
// the nested batches too. The election state comes in two formats: Kafka's quorum-state is JSON, and ottla-quorum-state
// has two binary slots with checksums.

// The quorum state files, which are in the metadata log's directory.
const (
	quorumFile    = "quorum-state"       // Apache Kafka's format
	raftStateFile = "ottla-quorum-state" // Ottla's format; see internal/metadata/quorum/state.go
	maxStateFile  = 1 << 20
)

// raftRow is an entry of the Raft log; see internal/metadata/quorum/entry.go.
type raftRow struct {
	Index int64  `json:"index"`
	Term  int32  `json:"term"`
	What  string `json:"what"`
	Bytes int    `json:"bytes"`
}

func (r raftRow) text() string {
	return fmt.Sprintf("entry %d of term %d: %s, %d bytes", r.Index, r.Term, r.What, r.Bytes)
}

// raftEntry prints a Raft entry and the metadata records that it contains.
func (p *logPrinter) raftEntry(h batch.Batch, r *batch.Record, show bool) error {
	// Raft indexes start at 1 and offsets at 0. The term is stored as the batch's leader epoch.
	row := raftRow{Index: int64(r.Offset) + 1, Term: int32(h.LeaderEpoch()), Bytes: len(r.Value)}
	switch {
	case len(r.Key) > 0:
		row.What = "membership"
	case len(r.Value) == 0:
		row.What = "start of a term"
	default:
		row.What = "metadata"
	}
	if show {
		if err := p.emit(2, "entry", row); err != nil {
			return err
		}
	}
	// A record with a key is a change of the voters, whose value does not consist of batches.
	if len(r.Key) > 0 {
		return nil
	}
	for b, err := range batch.All(r.Value) {
		if err == nil {
			err = b.Check()
		} else if size, unknown := batch.Peek(b); unknown == nil {
			err = fmt.Errorf("truncated batch: its size is %d bytes, but only %d remain", size, len(b))
		}
		if err != nil {
			return &format.CorruptionError{
				Pos:    p.pos,
				Offset: r.Offset,
				What:   fmt.Sprintf("entry %d does not contain valid record batches: %v", row.Index, err),
				Means:  "the node stops when it applies the entry",
			}
		}
		if err := p.nested(b, show); err != nil {
			return err
		}
	}
	return nil
}

// nested prints the records of a batch that is embedded in a Raft entry.
func (p *logPrinter) nested(b batch.Batch, show bool) error {
	for r, err := range p.codecs.Records(b, maxDumpBody) {
		if err != nil {
			return &format.CorruptionError{
				Pos:    p.pos,
				Offset: model.NoOffset,
				What:   err.Error(),
				Means:  "the node stops when it applies the entry",
			}
		}
		if b.Control() {
			err = p.control(&r, show)
		} else {
			err = p.metadata(&r, show)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// quorumRow is the content of Apache Kafka's quorum-state file, with the fields of both format
// versions.
type quorumRow struct {
	Version        int    `json:"data_version"`
	LeaderID       int32  `json:"leaderId"`
	LeaderEpoch    int32  `json:"leaderEpoch"`
	VotedID        int32  `json:"votedId"`
	VotedDirectory string `json:"votedDirectoryId,omitempty"`
	ClusterID      string `json:"clusterId,omitempty"`
	AppliedOffset  int64  `json:"appliedOffset,omitempty"`
	CurrentVoters  []struct {
		ID int32 `json:"voterId"`
	} `json:"currentVoters,omitempty"`
}

func (r quorumRow) text() string {
	var b strings.Builder
	fmt.Fprintf(&b, "epoch %d, ", r.LeaderEpoch)
	if r.LeaderID >= 0 {
		fmt.Fprintf(&b, "leader %d", r.LeaderID)
	} else {
		b.WriteString("no leader known")
	}
	if r.VotedID >= 0 {
		fmt.Fprintf(&b, ", voted for %d", r.VotedID)
		if r.VotedDirectory != "" {
			fmt.Fprintf(&b, " (directory %s)", r.VotedDirectory)
		}
	}
	for i, v := range r.CurrentVoters {
		b.WriteString([]string{", voters ", ","}[min(i, 1)])
		fmt.Fprint(&b, v.ID)
	}
	return b.String()
}

// quorumState prints Apache Kafka's quorum-state file.
func (d *dumper) quorumState(path string, size int64) error {
	if err := d.heading("state of the metadata quorum", size); err != nil {
		return err
	}
	text, err := vfs.ReadFile(d.fs, path, maxStateFile)
	if err != nil {
		return err
	}
	row := quorumRow{LeaderID: -1, VotedID: -1}
	if err := json.Unmarshal(text, &row); err != nil {
		return d.reportCorruption(&format.CorruptionError{
			Pos:   -1,
			What:  fmt.Sprintf("invalid JSON: %v", err),
			Means: "the controller cannot start, because its vote is unknown",
		})
	}
	return d.emit(1, "quorum", row)
}

// raftStateRow holds the leading fields of one slot of ottla-quorum-state.
type raftStateRow struct {
	Slot     int    `json:"slot"`
	Sequence uint64 `json:"sequence"`
	Term     uint64 `json:"term"`
	Vote     string `json:"vote"`
	Commit   uint64 `json:"commit"`
}

func (r raftStateRow) text() string {
	return fmt.Sprintf("slot %d, written as number %d: term %d, vote for %s, commit index %d, CRC ok",
		r.Slot, r.Sequence, r.Term, r.Vote, r.Commit)
}

// raftState prints the two slots of ottla-quorum-state. The file is corrupt only if neither is
// readable, because a crash can leave one slot with a torn write.
func (d *dumper) raftState(path string, size int64) error {
	if err := d.heading("Raft state (the slot with the higher sequence number is current)", size); err != nil {
		return err
	}
	all, err := vfs.ReadFile(d.fs, path, maxStateFile)
	if err != nil {
		return err
	}
	const slot = 16 << 10
	good := false
	for i := range 2 {
		row, err := raftSlot(i, all[min(i*slot, len(all)):min((i+1)*slot, len(all))])
		if err == nil {
			good = true
			err = d.emit(1, "raft", row)
		} else {
			err = d.note("slot %d: %v", i, err)
		}
		if err != nil {
			return err
		}
	}
	if good || len(all) == 0 {
		return nil
	}
	return d.reportCorruption(&format.CorruptionError{
		Pos:   -1,
		What:  "neither slot can be read",
		Means: "the node's past votes are unknown, so it must rejoin the quorum with a new directory id",
	})
}

// raftSlot decodes b, the i-th slot of ottla-quorum-state.
func raftSlot(i int, b []byte) (raftStateRow, error) {
	const (
		head    = 20 // bytes of the magic, length, CRC and sequence number
		numbers = 24 // bytes of the term, vote and commit index
	)
	be := binary.BigEndian
	switch {
	case len(strings.Trim(string(b), "\x00")) == 0:
		return raftStateRow{}, fmt.Errorf("never written")
	case len(b) < head+numbers || string(b[:4]) != "OQS1":
		return raftStateRow{}, fmt.Errorf("invalid header: the slot is too short or has the wrong magic number")
	}
	n := be.Uint32(b[4:])
	if int64(n) > int64(len(b)-head) || n < numbers {
		return raftStateRow{}, fmt.Errorf("invalid length %d: expected %d to %d bytes", n, numbers, len(b)-head)
	}
	if sum := crc32.Checksum(b[12:head+n], crc32.MakeTable(crc32.Castagnoli)); sum != be.Uint32(b[8:]) {
		return raftStateRow{}, fmt.Errorf("CRC mismatch: stored %08x, computed %08x", be.Uint32(b[8:]), sum)
	}
	r := raftStateRow{
		Slot:     i,
		Sequence: be.Uint64(b[12:]),
		Term:     be.Uint64(b[20:]),
		Vote:     "none",
		Commit:   be.Uint64(b[36:]),
	}
	if v := be.Uint64(b[28:]); v != 0 {
		r.Vote = fmt.Sprintf("%016x", v)
	}
	return r, nil
}
