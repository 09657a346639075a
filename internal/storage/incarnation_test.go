package storage

import (
	"os"
	"path/filepath"
	"testing"

	"ottla.dev/ottla/internal/storage/format"
	"ottla.dev/ottla/internal/sys/vfs"
)

// After a crash, a log directory reports itself complete only if no acknowledged record was lost:
// either the page cache outlived the process, or every record was synced.
func TestLogDirCompleteAfterCrash(t *testing.T) {
	const epoch = 14
	for _, c := range []struct {
		name     string
		cfg      LogConfig
		later    LogConfig // config applied while the log is in use
		boot     string    // boot ID of the second start; the first uses "one"
		damage   func(*vfs.Mem)
		stranger bool // LogDir.Start is never called
		want     bool
	}{
		{name: "the power failed, each record was synced", boot: "two", want: true},
		{
			name:  "the process was killed, records were in the page cache",
			cfg:   LogConfig{FlushMessages: Never},
			later: LogConfig{FlushMessages: Never},
			boot:  "one",
			want:  true,
		},
		{
			name:  "the power failed, records were in the page cache",
			cfg:   LogConfig{FlushMessages: Never},
			later: LogConfig{FlushMessages: Never},
			boot:  "two",
		},
		{
			name:  "the power failed, records were in the page cache for a while",
			later: LogConfig{FlushMessages: 5},
			boot:  "two",
		},
		{
			name:  "it is not known whether the power failed",
			cfg:   LogConfig{FlushMessages: Never},
			later: LogConfig{FlushMessages: Never},
		},
		{name: "the broker crashed before it was registered", boot: "one", stranger: true},
		{name: "the disk failed", boot: "one", damage: func(mem *vfs.Mem) {
			f, err := mem.OpenFile(filepath.Join(testRoot, suspectFile), os.O_CREATE|os.O_WRONLY, 0o644)
			if err != nil {
				t.Fatal(err)
			}
			_ = f.Close()
		}},
		{name: "the file is torn", boot: "one", damage: func(mem *vfs.Mem) {
			err := vfs.WriteFileSync(mem, filepath.Join(testRoot, format.IncarnationName),
				[]byte(`{"version":0,"brokerEp`), 0o644)
			if err != nil {
				t.Fatal(err)
			}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			mem := vfs.NewMem()
			open := func(boot string) *LogDir {
				cfg := testLogDirConfig(mem)
				cfg.Boot = boot
				f, err := OpenLogDir(cfg)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _ = f.Close(-1) })
				return f
			}
			f := open("one")
			if !c.stranger {
				if err := f.Start(epoch); err != nil {
					t.Fatal(err)
				}
			}
			l := openPart(t, f, c.cfg)
			l.SetConfig(c.later)
			l.SetConfig(c.cfg)
			mem = mem.CrashClone(nil)
			if c.damage != nil {
				c.damage(mem)
			}
			whole, last := open(c.boot).Complete()
			if whole != c.want || whole && last != epoch {
				t.Errorf("it has everything: %v, of epoch %d; want %v", whole, last, c.want)
			}
		})
	}
}
