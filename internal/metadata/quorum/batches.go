package quorum

import (
	"fmt"

	"ottla.dev/ottla/internal/kafka/batch"
	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/kafka/record"
)

// This file encodes and decodes the record batches of the metadata log and its snapshots. The bytes must be exactly in
// Apache Kafka's format, because Kafka's brokers and tools read them. A data batch holds metadata records, such as
// TopicRecord. A control batch holds records about the quorum or the file itself, such as the leader of a new epoch or
// the list of voters.

const (
	// batchBytes and batchRecords limit the size of a batch of metadata records.
	batchBytes   = 1 << 20
	batchRecords = 10000
)

// kraftVersion is the kraft.version level of a new cluster. At this level the metadata log lists
// the voters with their directory IDs (KIP-853).
const kraftVersion = 1

// A batcher encodes metadata records into consecutive Kafka record batches. It starts a new batch when the current
// batch is full. The caller must call flush before it uses out.
type batcher struct {
	b     *batch.Builder
	epoch model.Epoch
	now   int64        // ms, the timestamp of all records
	next  model.Offset // offset of the next record
	open  bool         // b has records
	value []byte       // reused buffer for one encoded record
	out   []byte       // the completed batches
}

func newBatcher(c *batch.Codecs, base model.Offset, epoch model.Epoch, now int64) *batcher {
	return &batcher{b: c.NewBuilder(batch.Plain(base, epoch)), epoch: epoch, now: now, next: base}
}

// add appends records at the next offsets, in the record versions that metadataVersion requires.
func (w *batcher) add(recs []record.Metadata, metadataVersion int16) error {
	for _, r := range recs {
		if w.open && (w.b.Len() >= batchRecords || w.b.Size() >= batchBytes) {
			if err := w.flush(); err != nil {
				return err
			}
		}
		if !w.open {
			w.b.Reset(batch.Plain(w.next, w.epoch))
			w.open = true
		}
		w.value = record.AppendFramed(w.value[:0], r, record.MetadataVersionOf(r.Type(), metadataVersion))
		w.b.Add(w.now, nil, w.value)
		w.next++
	}
	return nil
}

// controls appends a batch of control records at the next offsets.
func (w *batcher) controls(recs ...controlRecord) error {
	// The control flag applies to a whole batch, so metadata records and control records cannot share a batch.
	if err := w.flush(); err != nil {
		return err
	}
	opts := batch.Plain(w.next, w.epoch)
	opts.Control = true
	w.b.Reset(opts)
	for _, r := range recs {
		w.b.Add(w.now, batch.ControlKey(r.typ), r.value)
		w.next++
	}
	w.open = true
	return w.flush()
}

// size returns the approximate number of bytes encoded so far.
func (w *batcher) size() int {
	if w.open {
		return len(w.out) + w.b.Size()
	}
	return len(w.out)
}

// flush completes the open batch.
func (w *batcher) flush() error {
	if !w.open {
		return nil
	}
	b, err := w.b.Build()
	if err != nil {
		return fmt.Errorf("metadata batch at offset %d: %w", w.next, err)
	}
	w.out = append(w.out, b...)
	w.open = false
	return nil
}

// A controlRecord is an encoded control record, with the type that goes into its key.
type controlRecord struct {
	typ   batch.ControlType
	value []byte
}

// leaderChange returns the record that starts each epoch of the metadata log. It uses version 0,
// without directory IDs: Apache Kafka 4.4 writes that version, and the dump tool of 4.3 reads no
// other.
func leaderChange(leader Voter, voters []Voter) controlRecord {
	m := record.NewLeaderChangeMessage()
	m.Version = 0
	m.LeaderID = int32(leader.ID)
	for _, v := range voters {
		m.Voters = append(m.Voters, record.LeaderChangeVoter{VoterID: int32(v.ID)})
	}
	// Raft does not report which voters granted their vote, so list only the leader.
	m.GrantingVoters = []record.LeaderChangeVoter{{VoterID: int32(leader.ID)}}
	return controlRecord{batch.LeaderChange, m.Append(nil, 0)}
}

// votersRecords returns the control records that list the voters in the log and in snapshots. At
// kraft.version 0 there are none.
func votersRecords(voters []Voter, kraft int16) []controlRecord {
	if kraft == 0 {
		return nil
	}
	k := record.NewKRaftVersionRecord()
	k.KRaftVersion = kraft
	return []controlRecord{{batch.KRaftVersion, k.Append(nil, 0)}, votersRecord(voters)}
}

func votersRecord(voters []Voter) controlRecord {
	v := record.NewVotersRecord()
	for _, voter := range voters {
		var endpoints []record.VotersRecordEndpoint
		if voter.Listener != "" { // unknown after an offline recovery; Kafka cannot parse an endpoint without a name
			endpoints = append(endpoints, record.VotersRecordEndpoint{
				Name: voter.Listener,
				Host: voter.Host,
				Port: voter.Port,
			})
		}
		v.Voters = append(v.Voters, record.VotersRecordVoter{
			VoterID: int32(voter.ID), VoterDirectoryID: voter.DirectoryID,
			Endpoints:           endpoints,
			KRaftVersionFeature: record.KRaftVersionFeature{MinSupportedVersion: 0, MaxSupportedVersion: kraftVersion},
		})
	}
	return controlRecord{batch.KRaftVoters, v.Append(nil, 0)}
}

// eachControl calls do for each record of a control batch.
func eachControl(c *batch.Codecs, b batch.Batch, do func(t batch.ControlType, value []byte) error) error {
	for r, err := range c.Records(b, maxSnapshotBatch) {
		if err != nil {
			return err
		}
		t, err := batch.ParseControlKey(r.Key)
		if err != nil {
			return err
		}
		if err := do(t, r.Value); err != nil {
			return fmt.Errorf("control record at offset %d: %w", r.Offset, err)
		}
	}
	return nil
}

// decodeBatch returns a batch's metadata records, or nil for a control batch.
func decodeBatch(c *batch.Codecs, b batch.Batch) ([]record.Metadata, error) {
	if b.Control() {
		return nil, nil
	}
	recs := make([]record.Metadata, 0, min(b.Count(), batchRecords))
	for r, err := range c.Records(b, maxSnapshotBatch) {
		if err != nil {
			return nil, fmt.Errorf("metadata batch at offset %d: %w", b.BaseOffset(), err)
		}
		m, _, err := record.DecodeFramed(r.Value)
		if err != nil {
			return nil, fmt.Errorf("metadata record at offset %d: %w", r.Offset, err)
		}
		recs = append(recs, m)
	}
	return recs, nil
}

// loggedQuorum is the quorum configuration according to the control records.
type loggedQuorum struct {
	kraft  int16
	voters []Voter
	epochs lineage
}

// learn updates the quorum configuration from the records of a control batch.
func (m *loggedQuorum) learn(codecs *batch.Codecs, b batch.Batch) error {
	return eachControl(codecs, b, func(t batch.ControlType, value []byte) (err error) {
		switch t {
		case batch.LeaderChange:
			m.epochs = m.epochs.with(b)
		case batch.SnapshotHeader:
			m.epochs = headerLineage(value)
		case batch.KRaftVersion:
			var v record.KRaftVersionRecord
			err = v.Read(value, 0)
			m.kraft = v.KRaftVersion
		case batch.KRaftVoters:
			var v record.VotersRecord
			err = v.Read(value, 0)
			// Each Voters record lists the complete set.
			m.voters = nil
			for _, voter := range v.Voters {
				n := Voter{ID: model.NodeID(voter.VoterID), DirectoryID: voter.VoterDirectoryID}
				if len(voter.Endpoints) > 0 {
					n.Listener = voter.Endpoints[0].Name
					n.Host = voter.Endpoints[0].Host
					n.Port = voter.Endpoints[0].Port
				}
				m.voters = append(m.voters, n)
			}
		}
		return err
	})
}
