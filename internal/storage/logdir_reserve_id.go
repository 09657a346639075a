package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"

	"ottla.dev/ottla/internal/kafka/model"
	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// A log directory's ID is stored in meta.properties, together with the cluster ID. But new controllers exchange their
// directory IDs to form a quorum before the cluster, and so that file, exists. A controller that crashed at this point
// and came back with another ID would no longer be the voter that its peers know. This file therefore stores the ID in
// a file of its own, until the directory is formatted (writeIdentity).

// reservedFile holds, as one line of text, the directory.id reserved for a log directory. A
// directory that contains only this file still counts as empty.
const reservedFile = ".ottla-directory-id"

// ReserveID returns the directory.id of a log directory, and can be called before the directory is first opened. If
// there is no ID yet, it generates an ID with newID and stores it durably.
func ReserveID(fsys vfs.FS, path string, newID func() model.UUID) (model.UUID, error) {
	m, err := format.PeekMeta(fsys, path)
	if err == nil && m.DirectoryID != model.ZeroUUID {
		return m.DirectoryID, nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return model.ZeroUUID, err
	}
	if id, err := reservedID(fsys, path); err != nil || id != model.ZeroUUID {
		return id, err
	}
	id := newID()
	if err := makeDirs(fsys, path); err != nil {
		return id, fmt.Errorf("log directory %s: %w", path, err)
	}
	// An earlier process may have created the directory and crashed before syncing it.
	if err := fsys.SyncDir(filepath.Dir(path)); err != nil {
		return id, fmt.Errorf("log directory %s: %w", path, err)
	}
	err = vfs.WriteFileSync(fsys, filepath.Join(path, reservedFile), []byte(id.String()+"\n"), 0o644)
	return id, err
}

// reservedID returns the ID that ReserveID stored, or the zero UUID if there is none.
func reservedID(fsys vfs.FS, path string) (model.UUID, error) {
	text, err := vfs.ReadFile(fsys, filepath.Join(path, reservedFile), 64)
	if errors.Is(err, fs.ErrNotExist) {
		return model.ZeroUUID, nil
	}
	if err != nil {
		return model.ZeroUUID, err
	}
	id, err := model.ParseUUID(strings.TrimSpace(string(text)))
	if err != nil {
		return id, fmt.Errorf("log directory %s: %s: %w", path, reservedFile, err)
	}
	return id, nil
}
