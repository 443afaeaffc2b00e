package fault

// Where a mistake or a warning applies.
var (
	AtLine    = declare(noKind, "at_line", "line %s: %w", "line", "reason")
	AtKey     = declare(noKind, "at_key", "%s: %w", "key", "reason")
	AtObject  = declare(noKind, "at_object", "%s %q: %w", "kind", "name", "reason")
	AtObjects = declare(noKind, "at_objects", "%w: %s", "reason", "names")
)

// Mistakes in a declarative file.
var (
	YAMLTooDeep        = declare(noKind, "yaml_too_deep", "the value is nested too deeply: check for an alias that refers to itself")
	YAMLTooLarge       = declare(noKind, "yaml_too_large", "the file has more than %s values once its aliases are expanded: split it", "limit")
	FileNotText        = declare(noKind, "file_not_text", "the file %s", "reason")
	FileEmpty          = declare(noKind, "file_empty", "the file is empty: check that it is complete")
	YAMLSecondDocument = declare(noKind, "yaml_second_document",
		"a second YAML document begins here: merge the two, or apply them as separate files with different owners")
	YAMLInvalid          = declare(noKind, "yaml_invalid", "invalid YAML at or after this point: %s", "reason")
	YAMLTab              = declare(noKind, "yaml_tab", "the line is indented with a tab: use spaces")
	YAMLStarUnquoted     = declare(noKind, "yaml_star_unquoted", `the subject * must be quoted: write "*":`)
	YAMLCodeFence        = declare(noKind, "yaml_code_fence", "the line is part of a Markdown code fence: remove it")
	YAMLNoBreakSpace     = declare(noKind, "yaml_no_break_space", "the line contains a no-break space: replace it with an ordinary one")
	YAMLMergeConflict    = declare(noKind, "yaml_merge_conflict", "the file has an unresolved merge conflict")
	YAMLControlCharacter = declare(noKind, "yaml_control_character", "the line contains a control character: remove it")
	YAMLMapMissing       = declare(noKind, "yaml_map_missing", "%s has no value: write {} if it is meant to be empty", "what")
	YAMLNotMap           = declare(noKind, "yaml_not_map", "%s must be a map, with lines of the form key: value", "what")
	YAMLKeyNotText       = declare(noKind, "yaml_key_not_text", "a key in %s is a list or a map: put it in quotes", "what")
	YAMLKeyTwice         = declare(noKind, "yaml_key_twice", "%.80q appears twice in %s, first on line %s: keep one", "key", "what", "line")
	YAMLListMissing      = declare(noKind, "yaml_list_missing", "%s has no value: write [] if it is meant to be empty", "what")
	YAMLNotList          = declare(noKind, "yaml_not_list", "%s must be a list: write [a, b], or one item per line after a dash", "what")
	YAMLNotScalar        = declare(noKind, "yaml_not_scalar", "%s must be a single value: put it in quotes if it contains a colon or brackets", "what")
	YAMLValueMissing     = declare(noKind, "yaml_value_missing", "%s is empty: give it a value, in quotes if it begins with #", "what")
	YAMLTag              = declare(noKind, "yaml_tag", "%s has a YAML tag, which is not supported: put the value in quotes if it begins with !", "what")
	YAMLContinued        = declare(noKind, "yaml_continued", "%s continues on the next line: write it on one line, and indent all dashes equally", "what")
	YAMLNotBoolean       = declare(noKind, "yaml_not_boolean", "%s must be true or false", "what")
	YAMLKeyUnknown       = declare(noKind, "yaml_key_unknown", "unknown key %.60q in %s: check its indentation; the keys here are %s", "key", "what", "keys")
	FileValueInvalid     = declare(noKind, "file_value_invalid", "%s: %.60q %w", "key", "value", "reason")
	OwnerInvalid         = declare(noKind, "owner_invalid", "invalid owner %.60q: use up to 100 letters, digits, dots, dashes, slashes and underscores", "owner")
	FileWithoutSection   = declare(noKind, "file_without_section", "the file has no section such as users or acls: check that it is complete")
	SecretMissing        = declare(noKind, "secret_missing", "the request does not include %.200q in its secrets", "reference")
	FileHasPassword      = declare(noKind, "file_has_password", "passwords are not allowed in this file: use password_file, password_env or password_hash")
	FileHashInvalid      = declare(noKind, "file_hash_invalid",
		"password_hash is damaged, too costly or of an unsupported kind: use an argon2id, bcrypt or Mosquitto hash, in quotes if it is inside { }")
	FileHasTwoPasswords = declare(noKind, "file_has_two_passwords",
		"the user has more than one of password_file, password_env and password_hash: keep one")
	RuleCutByComment = declare(noKind, "rule_cut_by_comment",
		"%w; if the filter is #, put the whole rule in quotes, or YAML reads it as a comment", "reason")
	FileNameDiffers  = declare(noKind, "file_name_differs", "name differs from the key of %s: remove it", "what")
	FileKeysConflict = declare(noKind, "file_keys_conflict", "%s and %s are alternatives: keep one", "key", "other")
	FileUserTwice    = declare(noKind, "file_user_twice",
		"user %.80q is also in line %s, but user names must be unique in the cluster: rename one", "name", "line")
	FileRejected      = declare(Invalid, "file_rejected", "the file was rejected, and nothing was changed")
	ApplyNeedsForce   = declare(noKind, "apply_needs_force", "%w: use --force, or first make this change with mqcluster %s", "reason", "kind")
	ApplyStepTooLarge = declare(noKind, "apply_step_too_large", "%s changes have to take effect together, and they exceed the limit of %s MiB: change the rules of roles, "+
		"* and anonymous in one apply, and the users in another", "count", "limit")
	ApplyOtherOwner = declare(noKind, "apply_other_owner",
		"%s %q belongs to owner %s, and this file (owner %s) would change it: change it in that owner's file, or take it over with --adopt", "kind", "name", "owner", "own")
	PruneNeedsOwner = declare(noKind, "prune_needs_owner", `pruning requires an owner, so that it cannot remove the objects of another file: add a line such as "owner: `+
		`plant" to the file and apply it once with --adopt; to prune what files without an owner have created, write "owner: %s", or "owner: %s" if a node applied them`, "default", "applied")
	PruneTooMany = declare(noKind, "prune_too_many", "pruning would remove %s of owner %s: check that the file is complete and that no other file has the same owner; if "+
		"this is intended, use --force or add allow_mass_prune: true", "what", "owner")
)

// Warnings about a declarative file.
var (
	ObjectsOfOtherOwner = declare(noKind, "objects_of_other_owner", "these objects belong to owner %s, whose file can change or prune them", "owner")
	ObjectsUnowned      = declare(noKind, "objects_unowned",
		"these objects were not created by apply, and will not be pruned unless you take them over with --adopt")
	ObjectsWithoutSection = declare(noKind, "objects_without_section",
		"these objects were not pruned, because their whole section is missing from the file; to remove them, write the section as {}")
	ObjectsPrunable      = declare(noKind, "objects_prunable", "these objects of owner %s are not in the file, and --prune would remove them", "owner")
	ApplyInterrupted     = declare(noKind, "apply_interrupted", "another change interrupted this one, so the counts omit its first steps")
	UsersWithoutPassword = declare(noKind, "users_without_password",
		"these new users have no password, so they can log in only with a certificate or JWT")
	UsersStayDisabled = declare(noKind, "users_stay_disabled", "these users stay disabled; to enable them, write disabled: false")
	DenyRulesLost     = declare(noKind, "deny_rules_lost", "%s is still in use and loses deny rules, so its clients may gain access: %s", "subject", "rules")
	FileUserUnknown   = declare(noKind, "file_user_unknown",
		"there is no user %.80q in the file or the cluster: check the spelling of the subject", "user")
	FileRoleWithoutRules = declare(noKind, "file_role_without_rules",
		"role %.80q has no rules in the file or the cluster: check its spelling here and under acls", "role")
	WarningsOmitted = declare(noKind, "warnings_omitted", "%s more such warnings are not shown", "count")
)
