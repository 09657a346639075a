package settings

import (
	"context"
	"maps"
	"slices"

	"ottla.dev/ottla/internal/metadata/standbyop"
)

// This file tracks which cluster owns each ACL, quota and group config, so that a source and its standby can swap
// roles.
//
// A standby normally copies all such settings, and deletes only the settings that it has created. After a switch-over
// from east to west, both rules go wrong. Say an administrator revokes a right in west. East is the standby now, but
// has not created its ACL, and so would keep it, and grant the right again after the switch back. And an ACL that west
// had only for the readers of its mirrors would be copied to east.
//
// So a standby records in each run which settings the source has, and which only its own cluster has. The command that
// reverses the roles passes both lists to the former source (Inherit), whose next run makes a three-way merge:
//
//	in the source at the last copy   in the former source now   result
//	yes                              yes                        counts as created: it follows the new source
//	yes                              no                         foreign: it was revoked too late, and is not copied back
//	no                               yes                        late: it stays, and is copied after the next switch-over
//	no, only in the standby          no                         foreign: it is never copied

// The inventory (inventory.go) has these further sections for each of the ownedKinds. Their names are suffixes, as in
// "acls.shared". Each comment describes a setting in the section.
const (
	shared    kind = ".shared"    // the source had it in the last run
	own       kind = ".own"       // only this cluster had it in the last run, and it is neither created nor late
	foreign   kind = ".foreign"   // the source has it, but it is not copied
	late      kind = ".late"      // this cluster got it as the source, after the other cluster's last copy
	inherited kind = ".inherited" // the other cluster's shared section, until a run has merged it
	orphaned  kind = ".orphaned"  // it is own, and was shared until the source removed it; only for ACLs
)

const (
	// comparedKind lists the kinds that have a shared section, and inheritingKind the kinds that have an inherited
	// section. They are needed because an empty section is not stored, and would look like a missing section.
	comparedKind   kind = "compared"
	inheritingKind kind = "inheriting"
)

func ownedKinds() []kind { return []kind{aclKind, quotaKind, groupConfigKind} }

// OwnershipIn returns a standby's lists of shared and own settings, which its source needs for Inherit.
func OwnershipIn(ctx context.Context, store Store) (standbyop.Ownership, error) {
	l, err := loadInventory(ctx, store)
	if err != nil {
		return nil, err
	}
	all := standbyop.Ownership{}
	for _, k := range ownedKinds() {
		ofSource := l.created[k+shared]
		if !l.has(comparedKind, k) { // a stored list may have only the created settings
			ofSource = l.created[k]
		}
		all[string(k)] = standbyop.OwnedSettings{
			Shared: slices.Sorted(maps.Keys(ofSource)),
			Own:    slices.Sorted(maps.Keys(l.created[k+own])),
		}
	}
	return all, nil
}

// Inherit prepares the inventory of a cluster that is about to become the standby of its former standby.
func Inherit(ctx context.Context, store Store, from standbyop.Ownership) error {
	l, err := loadInventory(ctx, store)
	if err != nil {
		return err
	}
	l.inherit(from)
	return l.save(ctx)
}

func (l *inventory) inherit(from standbyop.Ownership) {
	for _, k := range ownedKinds() {
		if theirs, found := from[string(k)]; found {
			// The merge needs this cluster's current settings, so only mark it as due. The next assignOwners makes it.
			l.add(inheritingKind, k)
			l.created[k+inherited] = setOf(theirs.Shared)
			maps.Copy(l.section(k+foreign), setOf(theirs.Own))
		}
	}
}

// assignOwners updates the sections of a kind from the current settings of both clusters.
func assignOwners[T any](l *inventory, k kind, source, local []T) {
	there := digestsOf(source)
	here := digestsOf(local)
	if l.has(inheritingKind, k) {
		l.mergeInherited(k, here)
	}
	// A setting that both clusters have is shared, whatever it was before. A setting that has been deleted leaves its
	// section.
	maps.DeleteFunc(l.created[k+foreign], func(d string, _ bool) bool { return here[d] || !there[d] })
	maps.DeleteFunc(l.created[k+late], func(d string, _ bool) bool { return there[d] || !here[d] })
	l.created[k+shared] = without(there, l.created[k+foreign])
	// l.created has all sections, as sets of digests. The section k, without a suffix, has the settings that the
	// standby has created.
	l.created[k+own] = without(here, there, l.created[k], l.created[k+late])
	l.add(comparedKind, k)
}

// mergeInherited applies the first three rows of the table above, once. inherit has applied the last row. here has this
// cluster's current settings.
func (l *inventory) mergeInherited(k kind, here map[string]bool) {
	// base has the settings that this cluster had, as the source, at the other cluster's last copy.
	base := l.created[k+inherited]
	revoked := without(base, here)
	maps.Copy(l.section(k), without(base, revoked))
	maps.Copy(l.section(k+foreign), revoked)
	// The settings that this cluster had only for itself in an earlier time as the standby stay its own.
	maps.Copy(l.section(k+late), without(here, l.created[k], l.created[k+own]))
	delete(l.created, k+inherited)
	l.remove(inheritingKind, k)
}

func digestsOf[T any](items []T) map[string]bool {
	set := make(map[string]bool, len(items))
	for _, item := range items {
		set[digest(item)] = true
	}
	return set
}

func without(set map[string]bool, others ...map[string]bool) map[string]bool {
	left := maps.Clone(set)
	for _, other := range others {
		maps.DeleteFunc(left, func(d string, _ bool) bool { return other[d] })
	}
	return left
}

// foreignReason continues a warning that begins with a kind of setting.
const foreignReason = " of the source are not copied, because the source had them for itself as a standby, " +
	"or this cluster removed them before it became the standby; add them here if clients will need them"
