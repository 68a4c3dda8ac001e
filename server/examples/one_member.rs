//! The program that docs/LIBRARY.md shows. It keeps its data in the folder `data`.

use holdfast_server::{Config, Error, Member};

#[tokio::main]
async fn main() -> Result<(), Error> {
    let member = Member::start(Config::new("data")).await?;
    let client = member.client();
    client.put("greeting", "hello").await?;
    println!("{:?}", client.get("greeting").await?);
    member.stop().await
}
