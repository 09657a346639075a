package storage

import (
	"testing"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/suite"
)

// A reserved directory ID must survive a power failure, even if ReserveID had to create the parent
// directories.
func TestAReservedIDSurvivesAPowerFailure(t *testing.T) {
	suite.Bulk(t)
	mem := vfs.NewMem()
	const path = "/srv/ottla/disk"
	id, err := ReserveID(mem, path, func() model.UUID { return model.UUID{1} })
	if err != nil {
		t.Fatal(err)
	}
	again, err := ReserveID(mem.CrashClone(nil), path, func() model.UUID { return model.UUID{2} })
	if err != nil || again != id {
		t.Errorf("after the failure %v, %v; want %v", again, err, id)
	}
}
