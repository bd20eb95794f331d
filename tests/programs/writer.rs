// writer DATABASE N: N transactions of four rows each.
use rusqlite::{Connection, Result, TransactionBehavior};

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let mut db = Connection::open(&args[1])?;
    db.busy_timeout(std::time::Duration::from_secs(30))?;
    db.execute("CREATE TABLE IF NOT EXISTS t(x)", [])?;
    for i in 0..args[2].parse::<i64>().expect("a number") {
        let transaction = db.transaction_with_behavior(TransactionBehavior::Immediate)?;
        for _ in 0..4 {
            transaction.execute("INSERT INTO t VALUES (?)", [i])?;
        }
        transaction.commit()?;
    }
    Ok(())
}
