"""What a restored authority learns from the certificates of the nodes that it reaches."""

from majula.identity.register import Member, Register

OLD, NEW = "aa" * 32, "bb" * 32
BACKUP = Register().certified("ann", OLD, 100)


def test_node_that_joined_after_the_backup_renews_once_it_is_confirmed() -> None:
    register = BACKUP.restored().with_later_members({"bob": Member(NEW, 200)})
    assert list(register.unconfirmed()) == ["ann", "bob"]
    register = register.confirmed(["bob"])
    assert register.with_later_members({"bob": Member(NEW, 300)}).renewing("bob", NEW)


def test_machine_that_took_over_a_name_after_the_backup_keeps_it() -> None:
    register = BACKUP.restored().confirmed(["ann"]).with_later_members({"ann": Member(NEW, 200)})
    assert register.with_later_members({"ann": Member(OLD, 250)}).unconfirmed() == {"ann": Member(NEW, 200)}


def test_member_that_renewed_after_the_backup_does_not_count_as_expired() -> None:
    assert BACKUP.restored().with_later_members({"ann": Member(OLD, 200)}).unconfirmed() == {"ann": Member(OLD, 200)}


def test_forgotten_key_is_not_registered_again_nor_any_without_a_restore() -> None:
    assert BACKUP.forgotten("ann").restored().with_later_members({"ann": Member(OLD, 200)}).members == {}
    assert BACKUP.with_later_members({"bob": Member(NEW, 200)}) is BACKUP
