package directory

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestAFileThatIsOpenForWritingIsNeitherCutNorDeleted(t *testing.T) {
	const first = `{"id":"1","amount":"100"}`
	const second = `{"id":"2","amount":"250"}`
	for _, c := range []struct{ policy, start, rest, whileOpen, afterwards string }{
		{"DELETE", "1,100\n2,2", "50\n", "", first + " " + second + "[]"},
		{"DELETE", "1,100\n", "2,250\n", "", first + " " + second + "[]"},
		{"NONE", "1,100\n2,2", "50\n", "", first + " " + second + "[in/a.csv]"},
		{"NONE", "1,100\n", "2,250\n", first, second + "[in/a.csv]"},
	} {
		r := newRig(t, own, "cleanup.policy", c.policy)
		upload, err := os.Create(filepath.Join(r.root, "in/a.csv"))
		r.check(err)
		reader, err := os.Open(upload.Name())
		r.check(err)
		_, isKnown := hasWriter(reader)
		r.check(reader.Close())
		if !isKnown {
			t.Skip("the file system does not tell whether a file is open")
		}
		_, err = upload.WriteString("id,amount\n" + c.start)
		r.check(err)
		r.equal(fmt.Sprint(r.run(), r.files()), c.whileOpen+"[in/a.csv]")
		_, err = upload.WriteString(c.rest)
		r.check(err)
		r.check(upload.Close())
		r.equal(fmt.Sprint(r.run(), r.files()), c.afterwards)
	}
}
