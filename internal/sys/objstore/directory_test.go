package objstore

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"ottla.dev/ottla/internal/sys/vfs"
	"ottla.dev/ottla/internal/test/suite"
)

func inDirectory(fsys vfs.FS, root string) Store {
	return New(newDirectory(fsys, root), DefaultPolicy())
}

func TestPowerFailureLeavesAWholeObjectOrNone(t *testing.T) {
	suite.Bulk(t)
	const key = "a/b/k"
	disk := vfs.NewMem()
	var crashes []*vfs.Mem
	random := rand.New(rand.NewPCG(1, 2))
	disk.OnOp(func(vfs.Op) {
		for range 10 {
			crashes = append(crashes, disk.CrashClone(random))
		}
	})
	want := strings.Repeat("x", 5000)
	must(t, PutBytes(t.Context(), inDirectory(disk, "/store"), key, []byte(want)))
	if got, err := GetBytes(t.Context(), inDirectory(disk.CrashClone(nil), "/store"), key); string(got) != want {
		t.Fatalf("an object is lost after Put has returned: %v", err)
	}
	leftovers := 0
	for _, crashed := range crashes {
		store := inDirectory(crashed, "/store")
		for object, err := range store.List(t.Context(), "") {
			must(t, err)
			if got, err := GetBytes(t.Context(), store, object.Key); object.Key != key || string(got) != want {
				t.Fatalf("%s has %d bytes, %v", object.Key, len(got), err)
			}
		}
		must(t, store.AbortUploads(t.Context(), "a/", time.Now().Add(-time.Hour)))
		leftovers += temporaryFiles(crashed, "/store/a/b")
		must(t, store.AbortUploads(t.Context(), "a/", time.Now().Add(time.Hour)))
		if temporaryFiles(crashed, "/store/a/b") > 0 {
			t.Fatal("an old temporary file is left")
		}
	}
	if leftovers == 0 {
		t.Error("no recent temporary file was kept")
	}
}

func temporaryFiles(fsys vfs.FS, dir string) int {
	names, _ := vfs.Names(fsys, dir)
	return strings.Count(strings.Join(names, " "), uploadSuffix)
}

func TestHungMountDoesNotHangCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfs.Inject(vfs.NewMem())
		store := inDirectory(disk, "/store")
		must(t, PutBytes(t.Context(), store, "b", []byte("x")))
		body, err := store.Get(t.Context(), "b", 0, -1)
		must(t, err)
		hang := disk.Add(vfs.Rule{Hang: true})
		for range 5 { // more attempts than maxDiskCalls
			for name, err := range EveryCall(t.Context(), store) {
				if !errors.Is(err, ErrStalled) {
					t.Errorf("%s: %v", name, err)
				}
			}
		}
		if hang.Hits() > maxDiskCalls {
			t.Errorf("%d calls are hanging", hang.Hits())
		}
		if _, err := body.Read(make([]byte, 1)); !errors.Is(err, ErrStalled) {
			t.Errorf("Read: %v", err)
		}
		must(t, body.Close())
		hang.Remove()
		must(t, Probe(t.Context(), store))
	})
}

func TestLostMountIsNotAnEmptyStore(t *testing.T) {
	disk := vfs.NewMem()
	store := inDirectory(disk, "/store")
	must(t, Probe(t.Context(), store))
	must(t, disk.Remove("/store")) // which also shows that the probe's directory is gone
	errs := EveryCall(t.Context(), store)
	delete(errs, "AbortUploads")
	for name, err := range errs {
		if err == nil || !strings.Contains(err.Error(), "create or mount it") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestLinkedDirectoryIsListedAndKept(t *testing.T) {
	root := t.TempDir()
	link := filepath.Join(root, "probe")
	must(t, os.Symlink(t.TempDir(), link))
	must(t, Probe(t.Context(), inDirectory(vfs.OS(), root)))
	if _, err := os.Readlink(link); err != nil {
		t.Fatal(err)
	}
	must(t, os.WriteFile(filepath.Join(link, "k"), nil, 0o600))
	page, err := newDirectory(vfs.OS(), root).List(t.Context(), "", "")
	if err != nil || len(page.Objects) != 1 {
		t.Errorf("listed %v, %v", page, err)
	}
}

func TestSlowDiskIsNotAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := vfs.Inject(vfs.NewMem(), vfs.Rule{Kind: vfs.OpWrite, Delay: DefaultPolicy().Timeout - time.Second})
		must(t, PutBytes(t.Context(), inDirectory(disk, "/store"), "k", make([]byte, 3*copyBytes)))
	})
}

func TestDirectoryErrorsNameTheRemedy(t *testing.T) {
	_, missing := GetBytes(t.Context(), inDirectory(vfs.NewMem(), "/store"), "k")
	probeWith := func(err error) error {
		return Probe(t.Context(), inDirectory(vfs.Inject(vfs.NewMem(), vfs.Rule{Mutating: true, Err: err}), "/store"))
	}
	for want, err := range map[string]error{
		"no directory /store; create or mount": missing,
		"no directory /mnt; create or mount":   Probe(t.Context(), inDirectory(vfs.NewMem(), "/mnt/store")),
		"read and write /store":                probeWith(syscall.EACCES),
		"free space in /store":                 probeWith(syscall.ENOSPC),
	} {
		if err == nil || !strings.Contains(err.Error(), want) || errors.Is(err, ErrNotFound) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestLocations(t *testing.T) {
	for loc, want := range map[Location]Address{
		{URL: "file:///var/a%20b/"}:                   {Kind: Directory, Dir: "/var/a b"},
		{URL: "s3://bucket"}:                          {Kind: S3, Bucket: "bucket"},
		{URL: "s3://a.b/c/d/", Endpoint: "http://h/"}: {Kind: S3, Bucket: "a.b", Prefix: "c/d"},
		{URL: "gs://a_b/c/"}:                          {Kind: GCS, Bucket: "a_b", Prefix: "c"},

		{URL: "abfss://box@acct.dfs.core.windows.net/c", Endpoint: "http://h/acct"}: {
			Kind: Azure, Bucket: "box", Prefix: "c", Account: "acct", Suffix: "core.windows.net",
		},
		{URL: "wasb://box@Acct.blob.core.chinacloudapi.cn"}: {
			Kind: Azure, Bucket: "box", Account: "acct", Suffix: "core.chinacloudapi.cn",
		},
	} {
		if got, err := ParseLocation(loc); got != want || err != nil {
			t.Errorf("%v: got %+v, %v", loc, got, err)
		}
	}
	for loc, want := range map[Location]string{
		{URL: "/var/backups"}:                              Forms,
		{URL: "ftp://bucket"}:                              Forms,
		{URL: "file://backups/a"}:                          "absolute path",
		{URL: "file:///a", Endpoint: "http://h"}:           "has no endpoint",
		{URL: "s3://id:xyzzy@bucket"}:                      "must not hold credentials",
		{URL: "s3://id:xyzzy/x@bucket"}:                    "invalid store URL",
		{URL: "s3://host:9000/bucket"}:                     "belongs in the endpoint",
		{URL: "s3://bucket/a/../b"}:                        "invalid prefix",
		{URL: "s3://bucket?key=xyzzy"}:                     "no options",
		{URL: "s3://bucket", Endpoint: "host:9000"}:        "invalid endpoint",
		{URL: "s3://bucket", Endpoint: "http://a:xyzzy@h"}: "invalid endpoint",
		{URL: "s3://bucket", Region: "a.b/"}:               "invalid region",
		{URL: "s3://bucket"}:                               "without the clients",

		{URL: "gs://id:xyzzy@bucket"}:                             "GOOGLE_APPLICATION_CREDENTIALS",
		{URL: "gs://Bucket"}:                                      "lower-case",
		{URL: "gs://bucket", SSEAlgorithm: SSES3}:                 "default key",
		{URL: "https://storage.cloud.google.com/bucket"}:          "as gs://bucket/prefix",
		{URL: "https://acct.blob.core.windows.net/box?sig=xyzzy"}: "as abfss://container@",
		{URL: "abfss://box@acct.dfs.core.windows.net?sig=xyzzy"}:  "AZURE_STORAGE_SAS_TOKEN",
		{URL: "abfss://box:xyzzy@acct.dfs.core.windows.net"}:      "AZURE_STORAGE_KEY",
		{URL: "abfss://acct.dfs.core.windows.net/box"}:            "name the container",
		{URL: "abfss://box@acct.dfs.core.windows.net.invalid"}:    "must end with",

		{URL: "abfs://box@acct.dfs.core.windows.net", Endpoint: "http://h/acct?sig=xyzzy"}: "invalid endpoint",
	} {
		_, err := Open(vfs.NewMem(), loc, nil)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "xyzzy") {
			t.Errorf("%v: got %v, want %q", loc, err, want)
		}
	}
}

func TestEndpointsThatExposeAToken(t *testing.T) {
	for loc, want := range map[Location]bool{
		{URL: "s3:", Endpoint: "http://h"}: false,
		{URL: "gs:"}:                       false,
		{URL: "gs:", Endpoint: "https://storage-vpc.p.googleapis.com"}:          false,
		{URL: "gs:", Endpoint: "http://storage.googleapis.com"}:                 true,
		{URL: "GS:", Endpoint: "https://storage.googleapis.com.invalid"}:        true,
		{URL: "abfs:", Endpoint: "https://a.privatelink.blob.core.windows.net"}: false,
		{URL: "abfs:", Endpoint: "https://[::1%25.blob.core.windows.net]"}:      true,
		{URL: "wasb:", Endpoint: "https://h/a.blob.core.windows.net"}:           true,
	} {
		if loc.ExposesToken() != want {
			t.Errorf("%v: want %t", loc, want)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
