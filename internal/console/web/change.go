package web

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strings"

	"ottla.dev/ottla/internal/console/ui"
)

// Change is a change of the cluster in up to three steps: a form, a preview, and the change itself.
// The frame rejects it in read-only mode, and audits it.
type Change struct {
	// Form, if not nil, returns the first step. The frame fills in the values that were submitted.
	Form func(*Request) (*ui.Form, error)
	// Plan reads the submitted values and changes nothing. It is called for the preview, and again
	// after the confirmation. Its errors, which may be FieldErrors, are shown in the form.
	Plan func(*Request) (*Plan, error)
}

// Plan is a change that is ready to be applied.
type Plan struct {
	Title   string   // such as "Delete topic orders"; also the audit line, so it must hold no secret
	Crumbs  []ui.Ref // Cancel leads to the last one
	Preview ui.Node  // what will happen, with the values before and after
	// Command is the equivalent command, without secrets; see Request.Command. If it differs after the
	// confirmation, the preview is shown again.
	Command string
	Subject string // likewise, but not shown; it tells the object from a later one with the same name
	Private bool   // Command holds the content of records, so the audit log does not get it
	Button  string // such as "Delete topic"
	Danger  bool
	Confirm string // a name that the user must type
	// Immediate skips the preview of a POST. It is for changes that destroy nothing.
	Immediate bool

	// Apply is nil if there is nothing to apply now, such as before the cluster has measured its load. Preview then
	// says why, and the user can check again.
	Apply func() error
	Done  string // the message after success; Apply may set it and Next
	Next  string // the page after success; the default is the last crumb
}

// Change registers a change at a path. A GET shows the form or, if there is none, the preview.
func (m *Mux) Change(path string, c Change) {
	m.server.pages = append(m.server.pages, "GET "+path)
	m.handle("GET "+path, requestTimeout, c.serve)
	m.handle("POST "+path, requestTimeout, c.serve)
}

// serve handles all steps of a change. The server keeps nothing between them; the preview's form
// carries these fields:
//
// _step is "apply" or "edit", by the button that was pressed, and empty for the first form. _form
// holds the values of that form. _plan is the digest of the plan that the user saw, and _name is
// what they typed to confirm it.
func (c Change) serve(w http.ResponseWriter, r *Request) error {
	if r.ReadOnly {
		return Errorf(http.StatusForbidden, "%s, so it cannot make this change.", readOnlyMessage)
	}

	post := r.http.Method == http.MethodPost

	// Only a POST body, which has passed the CSRF check, can name a step. A link cannot apply a
	// change.
	step := r.http.PostForm.Get("_step")
	previewed := r.Value("_plan")
	typed := r.Value("_name")
	if step != "" { // the preview carries the form in one field, so that no value is altered
		var err error
		if r.Form, err = url.ParseQuery(r.Form.Get(previewedForm)); err != nil {
			return Errorf(http.StatusBadRequest, "Invalid form: %w", err)
		}
	}

	if c.Form != nil && (!post || step == "edit") {
		return c.showForm(w, r, nil)
	}

	p, err := c.Plan(r)
	if err != nil {
		return c.showForm(w, r, err)
	}
	switch {
	case p.Apply == nil:
		return c.showPreview(w, r, p, nil)
	case post && p.Immediate:
	case step != "apply":
		return c.showPreview(w, r, p, nil)
	case previewed != p.digest():
		return c.showPreview(w, r, p, errors.New("the cluster has changed since the preview; check it again"))
	case typed != strings.TrimSpace(p.Confirm):
		return c.showPreview(w, r, p, errors.New("the name that you typed does not match"))
	}

	err = p.Apply()
	r.Forget() // also after an error, because a part of the change may have been made
	action := p.Title
	if p.Command != "" && !p.Private {
		action += ": " + p.Command
	}
	r.Audit(action, err)
	if err != nil && p.Immediate {
		return c.showForm(w, r, err)
	} else if err != nil {
		return c.showPreview(w, r, p, err)
	}

	r.session.swapFlash(cmp.Or(p.Done, "Done."))
	if !ui.IsLocal(p.Next) {
		p.Next = back(p.Crumbs)
	}
	http.Redirect(w, r.http, p.Next, http.StatusSeeOther)
	return nil
}

// digest identifies what a preview has promised. It leaves out Preview, whose figures, such as a
// topic's size, change all the time.
func (p *Plan) digest() string {
	return fmt.Sprintf("%x", sha256.Sum256([]byte(p.Title+"\n"+p.Command+"\n"+p.Subject)))
}

func back(crumbs []ui.Ref) string {
	if len(crumbs) == 0 {
		return "/"
	}
	return crumbs[len(crumbs)-1].Href
}

// showForm responds with the form and the error of its values. The status is 200 in either case,
// because browsers log any other as a fault of the page.
func (c Change) showForm(w http.ResponseWriter, r *Request, problem error) error {
	if c.Form == nil {
		return problem
	}
	f, err := c.Form(r)
	if err != nil {
		return err
	}
	if r.http.Method == http.MethodPost {
		f.Fill(r.Form)
	}

	// Show each error at its field. Those without a field stay in the notice above the form.
	if fields := (FieldErrors{}); errors.As(problem, &fields) {
		fields = maps.Clone(fields)
		for i := range f.Fields {
			f.Fields[i].Error = fields[f.Fields[i].Name]
			delete(fields, f.Fields[i].Name)
		}
		problem = fields
		if len(fields) == 0 {
			problem = errors.New("some values are invalid; see below")
		}
	}

	r.AuditDenial(problem)
	r.writePage(w, http.StatusOK, &ui.Page{
		Title:  f.Title,
		Crumbs: f.Crumbs,
		Lead:   f.Lead,
		Body: ui.E("form.sheet", ui.A("method", "post"), ui.A("autocomplete", "off"),
			ui.E(".fields", ui.Error(problem), ui.Map(f.Fields, func(f ui.Field) ui.Node { return f })),
			ui.E("footer",
				ui.E("button.button.primary", cmp.Or(f.Submit, "Preview")),
				ui.Button{Label: "Cancel", Href: back(f.Crumbs)},
			)),
	})
	return nil
}

func (c Change) showPreview(w http.ResponseWriter, r *Request, p *Plan, problem error) error {
	step := func(value string) ui.Node { return []ui.Node{ui.A("name", "_step"), ui.A("value", value)} }
	command := ui.E(".field", ui.E("span.label", "The same from the command line"), ui.Command(p.Command))
	confirm := ui.Field{Name: "_name", Label: "To confirm, type " + p.Confirm, Required: true}
	fields := ui.E(".fields",
		ui.Error(problem),
		ui.E(".stack", p.Preview),
		ui.If(p.Command != "", command),
		ui.If(p.Confirm != "", confirm),
	)
	danger := ui.If(p.Danger, ui.A("class", "danger"))
	action := ui.Node(ui.E("button.button.primary", danger, step("apply"), cmp.Or(p.Button, "Apply")))
	lead := ui.Node("Nothing changes until you confirm.")
	if p.Apply == nil {
		action = ui.Button{Label: "Check again", Icon: "refresh", Href: r.URL.RequestURI()}
		lead = nil
	}
	footer := ui.E("footer",
		action,
		ui.If(c.Form != nil, ui.E("button.button", step("edit"), ui.A("formnovalidate", ""), "Back")),
		ui.Button{Label: "Cancel", Href: back(p.Crumbs)},
	)

	r.writePage(w, http.StatusOK, &ui.Page{
		Title:  p.Title,
		Crumbs: p.Crumbs,
		Lead:   lead,
		Body: ui.E("form.sheet", ui.A("method", "post"), ui.A("autocomplete", "off"),
			ui.Hidden(previewedForm, r.Form.Encode()), ui.Hidden("_plan", p.digest()), fields, footer),
	})
	return nil
}
