package topics

import (
	"fmt"
	"net/http"

	"ottla.dev/ottla/internal/console/ui"
	"ottla.dev/ottla/internal/console/web"
)

// downloadLink links to the bytes of the record's key or value, which part names.
func (d *detail) downloadLink(part string) ui.Node {
	if d.r.NoExport {
		return nil
	}
	return ui.E("a.icon",
		ui.A("href", d.path("records", d.record.Partition, d.record.Offset, "bytes", part)),
		ui.A("aria-label", "Download the "+part),
		ui.A("title", "Download the bytes"),
		ui.Icon("download"),
	)
}

// downloadBytes sends the key or the value of one record, as it is stored.
func downloadBytes(w http.ResponseWriter, r *web.Request) error {
	q, err := with((*topic).query)(r)
	if err != nil {
		return err
	}
	record, err := q.read(r.Name("partition"), r.Name("offset"))
	if err != nil {
		return err
	}
	part := r.Name("part")
	data, known := map[string][]byte{"key": record.Key, "value": record.Value}[part]
	if !known {
		return web.Errorf(http.StatusNotFound, "invalid part %q: expected key or value", part)
	}
	if data == nil {
		return web.Errorf(http.StatusNotFound, "the %s of this record is null", part)
	}

	name := fmt.Sprintf("%s-%d-%d-%s.bin", q.Name, record.Partition, record.Offset, part)
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Content-Length", itoa(len(data)))
	w.Header().Set("Content-Disposition", `attachment; filename="`+name+`"`) // a topic name needs no escapes
	_, err = w.Write(data)
	r.Audit(fmt.Sprintf("export the %s at offset %d of %s-%d", part, record.Offset, q.Name, record.Partition), err)
	return nil
}
