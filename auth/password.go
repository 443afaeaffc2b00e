package auth

import "slices"

// Password is one of the passwords that prove a user.
type Password struct {
	// Hash is empty once the user's source has refused the password.
	Hash string
	// ID is the log position at which it was stored.
	ID uint64
}

// ValidPasswords returns the passwords that prove the user, the newest first. Only a user from a
// source can have several.
func (u User) ValidPasswords() []Password {
	if len(u.Passwords) == 0 && u.Hash != "" {
		return []Password{{u.Hash, u.Version}}
	}
	return slices.DeleteFunc(slices.Clone(u.Passwords), func(p Password) bool { return p.Hash == "" })
}

// StillAccepts reports whether a password that proved the user in an earlier version of its record
// still does. A password that only made room for newer ones does: nobody has refused it.
func (u User) StillAccepts(version, id uint64) bool {
	return u.Version == version && !slices.Contains(u.Passwords, Password{ID: id})
}

// LastChange is the log position of the newest change of the user's version or passwords.
func (u User) LastChange() uint64 {
	last := u.Version
	for _, p := range u.Passwords {
		last = max(last, p.ID)
	}
	return last
}
