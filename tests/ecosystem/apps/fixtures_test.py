"""Tests as a user of pytest-redis writes them. `fixtures` runs them."""

import pytest
from pytest_redis import factories
from redis import AuthenticationError, Redis

guarded_server = factories.redis_proc(password="sesame", save="900 1 300 10")
guarded = factories.redisdb("guarded_server", dbnum=1)


@pytest.mark.parametrize("job", ["first", "second"])
def test_each_test_gets_an_empty_database(redisdb: Redis, job: str) -> None:
    assert "quorate_version" in redisdb.info()
    assert redisdb.lpush("jobs", job) == 1


def test_a_second_server_has_a_password(guarded: Redis) -> None:
    assert guarded.hset("user", "name", "ann") == 1
    with pytest.raises(AuthenticationError):
        Redis(port=int(guarded.config_get("port")["port"]), retry=None).ping()
